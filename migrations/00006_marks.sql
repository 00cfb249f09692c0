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
IF v_have >= 6 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 5 THEN
  RAISE EXCEPTION 'the role % has not applied migration 5', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- Marks for operators, and a clearer error from enter. This migration blocks no claim or write.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 6';

-- marks returns one row for each resource, in order. Without a mark, id is the floor. sessions are
-- the rows of holders, which reads all of pg_locks and so is called for busy resources only.
CREATE FUNCTION fencedstore.marks(p_resources text[]) RETURNS TABLE (id bigint, claimed_at timestamptz, sessions json)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN QUERY
  SELECT coalesce(f.fence_id, (SELECT fence_id FROM fencedstore.floor), 0), f.claimed_at,
         CASE WHEN (hashtext(r.name COLLATE "C")::bigint & 4294967295)::oid
                   IN (SELECT objid FROM pg_locks WHERE locktype = 'advisory' AND classid = 1179538243::oid)
              THEN (SELECT json_agg(h) FROM fencedstore.holders(r.name) h) END
    FROM unnest(p_resources) WITH ORDINALITY r(name, n) LEFT JOIN fencedstore.fence f ON f.resource = r.name COLLATE "C"
   ORDER BY r.n;
END $$;

-- Exactly those who may call holders may call marks. seal would also revoke the grants of
-- migration 5, if that ran in this transaction.
REVOKE ALL ON FUNCTION fencedstore.marks FROM PUBLIC;
FOR v_role IN SELECT a.grantee::regrole::text FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid = 'fencedstore.marks(text[])'::regprocedure AND a.grantee <> p.proowner LOOP
  EXECUTE 'REVOKE ALL ON FUNCTION fencedstore.marks FROM ' || v_role;
END LOOP;
FOR v_role IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid = 'fencedstore.holders(text)'::regprocedure LOOP
  EXECUTE 'GRANT EXECUTE ON FUNCTION fencedstore.marks TO ' || v_role;
END LOOP;

-- enter is that of migration 2, and names whitespace as the cause of a refusal.
CREATE OR REPLACE FUNCTION fencedstore.enter(p_fence text, p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_part text[];
BEGIN
  IF p_fence ~ '[[:space:]]' THEN
    RAISE EXCEPTION 'not a fence: the text contains whitespace, such as a line ending: trim it' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF p_fence IS NULL OR p_fence !~ '^[1-9][0-9]{0,18}:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+$' THEN
    -- the text holds a secret, so that it is not repeated here
    RAISE EXCEPTION 'not a fence: the text is not ID:holder:resource' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  SELECT array_agg((SELECT string_agg(CASE WHEN length(m[1]) = 3 THEN substr(m[1], 2) ELSE encode(m[1]::bytea, 'hex') END, '' ORDER BY i)
                      FROM regexp_matches(part, '%..|.', 'g') WITH ORDINALITY r(m, i)) ORDER BY n)
    INTO v_part
    FROM unnest(string_to_array(p_fence, ':')) WITH ORDINALITY p(part, n);
  PERFORM fencedstore.guard(replace(convert_from(decode(v_part[3], 'hex'), 'UTF8'), E'\\', E'\\\\'),
    split_part(p_fence, ':', 1)::bigint, decode(v_part[2], 'hex'), p_left_ms);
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

CREATE OR REPLACE FUNCTION fencedstore.enter(p_fence text, p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_part text[];
BEGIN
  IF p_fence IS NULL OR p_fence !~ '^[1-9][0-9]{0,18}:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+$' THEN
    -- the text holds a secret, so that it is not repeated here
    RAISE EXCEPTION 'not a fence: the text is not ID:holder:resource' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  SELECT array_agg((SELECT string_agg(CASE WHEN length(m[1]) = 3 THEN substr(m[1], 2) ELSE encode(m[1]::bytea, 'hex') END, '' ORDER BY i)
                      FROM regexp_matches(part, '%..|.', 'g') WITH ORDINALITY r(m, i)) ORDER BY n)
    INTO v_part
    FROM unnest(string_to_array(p_fence, ':')) WITH ORDINALITY p(part, n);
  PERFORM fencedstore.guard(replace(convert_from(decode(v_part[3], 'hex'), 'UTF8'), E'\\', E'\\\\'),
    split_part(p_fence, ':', 1)::bigint, decode(v_part[2], 'hex'), p_left_ms);
END $$;

DROP FUNCTION fencedstore.marks;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 5';

END $down$;
-- +goose StatementEnd
