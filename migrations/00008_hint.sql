-- +goose Up

-- Each part is one statement, so that it is atomic under any tool. Up does nothing if it has
-- been applied. Down runs only in a transaction that has not run Up, and so not under psql -f.
SELECT FROM set_config('fencedstore.migration', 'up', true);

-- +goose StatementBegin
DO $up$ DECLARE
  v_have int := (SELECT substring(prosrc FROM '[0-9]+') FROM pg_catalog.pg_proc
                  WHERE oid = to_regprocedure('fencedstore.version()') AND pg_catalog.pg_get_userbyid(proowner) = current_user);
BEGIN
IF v_have >= 8 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 7 THEN
  RAISE EXCEPTION 'the role % has not applied migration 7', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- A refusal's hint names enter. This migration blocks no claim or write, and keeps all grants.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 8';

CREATE OR REPLACE FUNCTION fencedstore.refuse(p_table regclass, p_operation text, p_resource text, p_shown text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF split_part(p_shown, ':', 1)::numeric <= 9223372036854775807 THEN
    PERFORM fencedstore.reject(p_resource, split_part(p_shown, ':', 1)::bigint, sha256(decode(split_part(p_shown, ':', 2), 'hex')));
  END IF;
  RAISE EXCEPTION '% on % is refused: it is fenced by "%", and this transaction shows no fence for that', p_operation, p_table, p_resource
    USING ERRCODE = 'ZF004', DETAIL = p_resource,
      HINT = 'Call fencedstore.enter with the text of the fence first, in the same transaction, or fencedstore.guard. '
             'Under fenced run that text is in FENCED_FENCE; poolers drop PGOPTIONS, so pass --no-pgoptions there.';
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

CREATE OR REPLACE FUNCTION fencedstore.refuse(p_table regclass, p_operation text, p_resource text, p_shown text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF split_part(p_shown, ':', 1)::numeric <= 9223372036854775807 THEN
    PERFORM fencedstore.reject(p_resource, split_part(p_shown, ':', 1)::bigint, sha256(decode(split_part(p_shown, ':', 2), 'hex')));
  END IF;
  RAISE EXCEPTION '% on % is refused: it is fenced by "%", and this transaction shows no fence for that', p_operation, p_table, p_resource
    USING ERRCODE = 'ZF004', DETAIL = p_resource, HINT = 'Call fencedstore.guard first, in the same transaction.';
END $$;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 7';

END $down$;
-- +goose StatementEnd
