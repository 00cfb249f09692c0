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
IF v_have >= 9 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 8 THEN
  RAISE EXCEPTION 'the role % has not applied migration 8', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- The marks of fenced rehearse leave no trace. This migration blocks no claim or write, and keeps all grants.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 9';

-- is_scratch is true for the names of fenced rehearse. They guard no data, so their marks need no floor.
CREATE FUNCTION fencedstore.is_scratch(p_resource text) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
  SELECT p_resource COLLATE "C" ~ '^rehearsal-[0-9a-f]{16}(/(canary|job|[0-9]+))?$'
$$;

-- forget_scratch deletes the marks of the scratch names among p_resources, and returns how many.
-- It is for the roles that may claim, also those that get that right later. No grant can say
-- that, so the function checks its caller.
CREATE FUNCTION fencedstore.forget_scratch(p_resources text[]) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
  v_count bigint;
BEGIN
  IF NOT has_function_privilege(v_caller, 'fencedstore.claim(text, bigint, bytea, bigint)', 'execute') THEN
    RAISE EXCEPTION '"%" may not execute fencedstore.claim', v_caller USING ERRCODE = '42501';
  END IF;
  DELETE FROM fencedstore.fence WHERE resource = ANY (p_resources COLLATE "C") AND fencedstore.is_scratch(resource);
  GET DIAGNOSTICS v_count = ROW_COUNT;
  RETURN v_count;
END $$;

-- seal would also revoke the grants of earlier migrations, if they ran in this transaction.
REVOKE ALL ON FUNCTION fencedstore.is_scratch, fencedstore.forget_scratch FROM PUBLIC;
FOR v_role IN SELECT DISTINCT a.grantee::regrole::text FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid IN ('fencedstore.is_scratch(text)'::regprocedure, 'fencedstore.forget_scratch(text[])'::regprocedure)
                 AND a.grantee <> p.proowner LOOP
  EXECUTE 'REVOKE ALL ON FUNCTION fencedstore.is_scratch, fencedstore.forget_scratch FROM ' || v_role;
END LOOP;
GRANT EXECUTE ON FUNCTION fencedstore.forget_scratch TO PUBLIC;

-- forget is that of migration 5, but the mark of a scratch name neither stops it nor raises the floor.
CREATE OR REPLACE FUNCTION fencedstore.forget(p_before timestamptz, p_max int DEFAULT 1000, p_one_counter boolean DEFAULT false) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
  v record;
  v_scratch boolean;
  v_fence bigint;
  v_floor bigint := 0;
  v_count bigint := 0;
  v_from tid := coalesce((SELECT resume_after FROM fencedstore.forget_cursor WHERE one), '(0,0)');
  v_stop tid := '(0,0)';
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.forget needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF (p_before <= clock_timestamp() - interval '1 hour') IS NOT TRUE THEN
    RAISE EXCEPTION 'claims of the last hour are not forgotten' USING ERRCODE = 'invalid_parameter_value';
  ELSIF (p_max BETWEEN 1 AND 1000) IS NOT TRUE THEN -- each takes a lock until the end
    RAISE EXCEPTION 'between 1 and 1000 claims are forgotten at a time' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  FOR v IN SELECT ctid, resource, fence_id FROM fencedstore.fence WHERE ctid > v_from AND claimed_at < p_before
           UNION ALL
           SELECT ctid, resource, fence_id FROM fencedstore.fence WHERE ctid <= v_from AND claimed_at < p_before
           LIMIT p_max LOOP
    v_stop := v.ctid;
    v_scratch := fencedstore.is_scratch(v.resource);
    IF NOT v_scratch AND v.fence_id >= 4611686018427387903 THEN -- 2^62 - 1: package fencedlock stops there
      RAISE EXCEPTION 'fence % on "%" would leave none above the floor', v.fence_id, v.resource
        USING ERRCODE = 'ZF006', HINT = 'Nobody counts that far. Delete or correct this row of fencedstore.fence.';
    END IF;
    IF NOT (v_scratch OR p_one_counter OR v.fence_id BETWEEN 1500000000000000 AND extract(epoch FROM clock_timestamp()) * 1000000) THEN
      RAISE EXCEPTION 'fence % on "%" was not numbered by a clock', v.fence_id, v.resource
        USING ERRCODE = 'ZF006', HINT = 'Where one counter numbers all resources, say p_one_counter => true.';
    END IF;
    -- no claim is between its look at the mark and its write
    IF pg_try_advisory_xact_lock(1179538243, hashtext(v.resource)) THEN
      DELETE FROM fencedstore.fence WHERE resource = v.resource AND claimed_at < p_before RETURNING fence_id INTO v_fence;
      IF FOUND THEN
        IF NOT v_scratch THEN
          v_floor := greatest(v_floor, v_fence);
        END IF;
        v_count := v_count + 1;
      END IF;
    END IF;
  END LOOP;
  -- there is no row after pg_dump --schema-only
  INSERT INTO fencedstore.floor AS f (fence_id) VALUES (v_floor)
    ON CONFLICT (one) DO UPDATE SET fence_id = EXCLUDED.fence_id WHERE f.fence_id < EXCLUDED.fence_id;
  INSERT INTO fencedstore.forget_cursor (resume_after) VALUES (v_stop)
    ON CONFLICT (one) DO UPDATE SET resume_after = EXCLUDED.resume_after;
  RETURN v_count;
END $$;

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

CREATE OR REPLACE FUNCTION fencedstore.forget(p_before timestamptz, p_max int DEFAULT 1000, p_one_counter boolean DEFAULT false) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
  v record;
  v_fence bigint;
  v_floor bigint := 0;
  v_count bigint := 0;
  v_from tid := coalesce((SELECT resume_after FROM fencedstore.forget_cursor WHERE one), '(0,0)');
  v_stop tid := '(0,0)';
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.forget needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF (p_before <= clock_timestamp() - interval '1 hour') IS NOT TRUE THEN
    RAISE EXCEPTION 'claims of the last hour are not forgotten' USING ERRCODE = 'invalid_parameter_value';
  ELSIF (p_max BETWEEN 1 AND 1000) IS NOT TRUE THEN -- each takes a lock until the end
    RAISE EXCEPTION 'between 1 and 1000 claims are forgotten at a time' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  FOR v IN SELECT ctid, resource, fence_id FROM fencedstore.fence WHERE ctid > v_from AND claimed_at < p_before
           UNION ALL
           SELECT ctid, resource, fence_id FROM fencedstore.fence WHERE ctid <= v_from AND claimed_at < p_before
           LIMIT p_max LOOP
    v_stop := v.ctid;
    IF v.fence_id >= 4611686018427387903 THEN -- 2^62 - 1: package fencedlock stops there
      RAISE EXCEPTION 'fence % on "%" would leave none above the floor', v.fence_id, v.resource
        USING ERRCODE = 'ZF006', HINT = 'Nobody counts that far. Delete or correct this row of fencedstore.fence.';
    END IF;
    IF NOT (p_one_counter OR v.fence_id BETWEEN 1500000000000000 AND extract(epoch FROM clock_timestamp()) * 1000000) THEN
      RAISE EXCEPTION 'fence % on "%" was not numbered by a clock', v.fence_id, v.resource
        USING ERRCODE = 'ZF006', HINT = 'Where one counter numbers all resources, say p_one_counter => true.';
    END IF;
    -- no claim is between its look at the mark and its write
    IF pg_try_advisory_xact_lock(1179538243, hashtext(v.resource)) THEN
      DELETE FROM fencedstore.fence WHERE resource = v.resource AND claimed_at < p_before RETURNING fence_id INTO v_fence;
      IF FOUND THEN
        v_floor := greatest(v_floor, v_fence);
        v_count := v_count + 1;
      END IF;
    END IF;
  END LOOP;
  -- there is no row after pg_dump --schema-only
  INSERT INTO fencedstore.floor AS f (fence_id) VALUES (v_floor)
    ON CONFLICT (one) DO UPDATE SET fence_id = EXCLUDED.fence_id WHERE f.fence_id < EXCLUDED.fence_id;
  INSERT INTO fencedstore.forget_cursor (resume_after) VALUES (v_stop)
    ON CONFLICT (one) DO UPDATE SET resume_after = EXCLUDED.resume_after;
  RETURN v_count;
END $$;

DROP FUNCTION fencedstore.forget_scratch, fencedstore.is_scratch;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 8';

END $down$;
-- +goose StatementEnd
