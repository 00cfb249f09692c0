-- +goose Up

-- Each part is one statement, so that it is atomic under any tool. Up does nothing if it has
-- been applied. Down runs only in a transaction that has not run Up, and so not under psql -f.
SELECT FROM set_config('fencedstore.migration', 'up', true);

-- +goose StatementBegin
DO $up$ DECLARE
  v_have int := (SELECT substring(prosrc FROM '[0-9]+') FROM pg_catalog.pg_proc
                  WHERE oid = to_regprocedure('fencedstore.version()') AND pg_catalog.pg_get_userbyid(proowner) = current_user);
  v_role text;
BEGIN
IF v_have >= 7 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 6 THEN
  RAISE EXCEPTION 'the role % has not applied migration 6', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- Protected tables that exempt inserts. This migration blocks no claim or write.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 7';

-- protect_by_except_inserts is protect_by for a table whose new rows need no fence. The rows
-- that an upsert or a MERGE updates or deletes are still checked, by the triggers for UPDATE
-- and DELETE. Calling protect_by ends the exemption.
--
-- It is no overload of protect_by, because GRANT names that function without its arguments.
-- a_fence_insert is replaced by a trigger that never fires: dropping it would need a stronger
-- lock than protect_by has taken, and so could deadlock.
CREATE FUNCTION fencedstore.protect_by_except_inserts(p_table regclass, p_column name, p_prefix text, p_warn boolean DEFAULT false, p_always boolean DEFAULT false, p_wait_ms bigint DEFAULT 5000) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_call text;
  v_disabled regclass[];
  v regclass;
BEGIN
  PERFORM fencedstore.protect_by(p_table, p_column, p_prefix, p_warn, p_always, p_wait_ms);
  SELECT format('%s(%L, %L)', tgfoid::regproc, p_prefix, CASE WHEN p_warn THEN 'warn' ELSE 'refuse' END) INTO STRICT v_call
    FROM pg_trigger WHERE tgrelid = p_table AND tgname = 'a_fence_insert';
  FOR v IN SELECT table_name FROM fencedstore.guards(p_table) WHERE trigger_name = 'a_fence_insert' LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER a_fence_insert AFTER INSERT ON %s FOR EACH STATEMENT WHEN (false) EXECUTE FUNCTION %s', v, v_call);
  END LOOP;
  IF NOT EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relkind = 'p') THEN
    RETURN;
  END IF;
  -- Replacing the row trigger enables its clones, also those that protect_by has switched off.
  v_disabled := ARRAY(SELECT table_name FROM fencedstore.guards(p_table) JOIN pg_trigger ON tgrelid = table_name AND tgname = trigger_name
                       WHERE trigger_name = 'a_fence_row' AND tgenabled = 'D');
  EXECUTE format('CREATE OR REPLACE TRIGGER a_fence_row AFTER UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %s', p_table, v_call);
  FOREACH v IN ARRAY v_disabled LOOP
    EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER a_fence_row', v);
  END LOOP;
END $$;

-- Exactly those who may call protect_by may call the new function. seal would also revoke the
-- grants of migrations 5 and 6, if they ran in this transaction.
REVOKE ALL ON FUNCTION fencedstore.protect_by_except_inserts FROM PUBLIC;
FOR v_role IN SELECT a.grantee::regrole::text FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid = 'fencedstore.protect_by_except_inserts(regclass, name, text, boolean, boolean, bigint)'::regprocedure
                 AND a.grantee <> p.proowner LOOP
  EXECUTE 'REVOKE ALL ON FUNCTION fencedstore.protect_by_except_inserts FROM ' || v_role;
END LOOP;
FOR v_role IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid = 'fencedstore.protect_by(regclass, name, text, boolean, boolean, bigint)'::regprocedure LOOP
  EXECUTE 'GRANT EXECUTE ON FUNCTION fencedstore.protect_by_except_inserts TO ' || v_role;
END LOOP;

END $up$;
-- +goose StatementEnd

-- +goose Down

SELECT FROM set_config('fencedstore.migration', concat(current_setting('fencedstore.migration', true), 'down'), true);

-- +goose StatementBegin
DO $down$ BEGIN
IF current_setting('fencedstore.migration') !~ '^(down)+$' THEN
  RAISE NOTICE 'skipping the Down part: it runs only by itself, in a transaction';
  RETURN;
END IF;

-- Tables keep their triggers, and so their exemption, until they are protected again.
DROP FUNCTION fencedstore.protect_by_except_inserts;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 6';

END $down$;
-- +goose StatementEnd
