-- +goose Up

-- Each part is one statement, so that it is atomic under any tool. Up does nothing if it has
-- been applied. Down runs only in a transaction that has not run Up, and so not under psql -f.
SELECT FROM set_config('fencedstore.migration', 'up', true);

-- +goose StatementBegin
DO $up$ DECLARE
  v_have int := (SELECT substring(prosrc FROM '[0-9]+') FROM pg_catalog.pg_proc
                  WHERE oid = to_regprocedure('fencedstore.version()') AND pg_catalog.pg_get_userbyid(proowner) = current_user);
BEGIN
IF v_have >= 10 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 9 THEN
  RAISE EXCEPTION 'the role % has not applied migration 9', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- This migration only replaces functions. It blocks no claim or write, and keeps all grants.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 10';

-- warn is that of migration 2, but uses no sequence, and so leaves the writer's lastval() alone.
CREATE OR REPLACE FUNCTION fencedstore.warn(
  p_table regclass, p_operation text, p_resource text, p_shown text
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_known text := coalesce(current_setting('fencedstore.warned', true), '');
  v_resource text := left(p_resource, 500); -- a longer name might not fit into the index
  v_key text := E'\n=' || p_table::oid || p_operation
    || replace(v_resource, E'\n', E'\n ') || E'\n:';
  -- Record the writer's role. current_user would be the schema's owner, because the trigger
  -- function is SECURITY DEFINER.
  v_role text := coalesce(nullif(current_setting('role'), 'none'), session_user);
  v_app text := coalesce(current_setting('application_name'), '');
  v_code text;
BEGIN
  -- v_known lists the warnings that this transaction has already recorded. Stop recording once it
  -- has 10,000 characters, to bound the cost of a statement with many resources.
  IF strpos(v_known, v_key) > 0 OR length(v_known) > 10000 THEN
    RETURN;
  END IF;
  BEGIN
    PERFORM fencedstore.refuse(p_table, p_operation, p_resource, p_shown);
  EXCEPTION WHEN SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' OR SQLSTATE 'ZF003' OR SQLSTATE 'ZF004' THEN
    v_code := SQLSTATE;
  END;
  PERFORM set_config('fencedstore.warned', v_known || v_key, true);
  -- Increment an existing counter row only at READ COMMITTED. At higher levels, reading or updating
  -- that row could abort the writer with a serialization error, so always insert a new row there.
  IF current_setting('transaction_isolation') = 'read committed' THEN
    UPDATE fencedstore.warned
       SET transactions = transactions + 1, last_at = clock_timestamp(), last_pid = pg_backend_pid()
     WHERE id = (SELECT id FROM fencedstore.warned
                  WHERE resource = v_resource AND table_name = p_table::text
                    AND operation = p_operation
                    AND code = v_code AND role = v_role AND application_name = v_app
                  LIMIT 1 FOR UPDATE SKIP LOCKED);
    IF FOUND THEN
      RETURN;
    END IF;
  END IF;
  -- The ID is random, because the column's sequence would change the writer's lastval(), and
  -- random() would disturb the writer's setseed(). The ID lies between 1 and 2^62, so that setval()
  -- accepts it.
  INSERT INTO fencedstore.warned (id, role, application_name, table_name, operation, resource, code,
                                  transactions, first_at, last_at, last_pid)
  OVERRIDING SYSTEM VALUE
  VALUES (1 + (hashtextextended(gen_random_uuid()::text, 0) & 4611686018427387903),
          v_role, v_app, p_table::text, p_operation, v_resource, v_code,
          1, clock_timestamp(), clock_timestamp(), pg_backend_pid());
END $$;

-- forget is that of migration 9, but treats a NULL p_one_counter as false.
CREATE OR REPLACE FUNCTION fencedstore.forget(
  p_before timestamptz, p_max int DEFAULT 1000, p_one_counter boolean DEFAULT false
) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off AS $$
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
    RAISE EXCEPTION 'claims of the last hour are not forgotten'
      USING ERRCODE = 'invalid_parameter_value';
  ELSIF (p_max BETWEEN 1 AND 1000) IS NOT TRUE THEN -- each row takes a lock until the commit
    RAISE EXCEPTION 'between 1 and 1000 claims are forgotten at a time'
      USING ERRCODE = 'invalid_parameter_value';
  END IF;
  -- Scan in physical order from where the last call stopped, and wrap around at the end. There is
  -- no index on claimed_at, because it would prevent HOT updates, and so slow down every claim.
  FOR v IN SELECT ctid, resource, fence_id FROM fencedstore.fence
            WHERE ctid > v_from AND claimed_at < p_before
           UNION ALL
           SELECT ctid, resource, fence_id FROM fencedstore.fence
            WHERE ctid <= v_from AND claimed_at < p_before
           LIMIT p_max LOOP
    v_stop := v.ctid;
    v_scratch := fencedstore.is_scratch(v.resource); -- a test lock of "fenced rehearse"
    IF NOT v_scratch AND v.fence_id >= 4611686018427387903 THEN -- 2^62 - 1, fencedlock's highest ID
      RAISE EXCEPTION 'fence % on "%" would leave none above the floor', v.fence_id, v.resource
        USING ERRCODE = 'ZF006',
              HINT = 'Nobody counts that far. Delete or correct this row of fencedstore.fence.';
    END IF;
    -- IDs must be comparable across resources: either past timestamps, or values of one global
    -- counter. All resources share fencedstore.floor as their minimum ID, so lifting it would lock
    -- out a resource whose own counter is lower.
    IF NOT (v_scratch OR p_one_counter IS TRUE
            OR v.fence_id BETWEEN 1500000000000000
                              AND extract(epoch FROM clock_timestamp()) * 1000000) THEN
      RAISE EXCEPTION 'fence % on "%" was not numbered by a clock', v.fence_id, v.resource
        USING ERRCODE = 'ZF006',
              HINT = 'Where one counter numbers all resources, say p_one_counter => true.';
    END IF;
    -- Skip the resource if a claim or a guarded transaction holds its advisory lock. The row must
    -- not vanish between a claim's read and its write.
    IF pg_try_advisory_xact_lock(1179538243, hashtext(v.resource)) THEN
      DELETE FROM fencedstore.fence WHERE resource = v.resource AND claimed_at < p_before
        RETURNING fence_id INTO v_fence;
      IF FOUND THEN
        IF NOT v_scratch THEN
          v_floor := greatest(v_floor, v_fence);
        END IF;
        v_count := v_count + 1;
      END IF;
    END IF;
  END LOOP;
  -- Upsert, because the table's single row is missing after a restore of "pg_dump --schema-only".
  INSERT INTO fencedstore.floor AS f (fence_id) VALUES (v_floor)
    ON CONFLICT (one) DO UPDATE SET fence_id = EXCLUDED.fence_id
    WHERE f.fence_id < EXCLUDED.fence_id;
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

CREATE OR REPLACE FUNCTION fencedstore.warn(p_table regclass, p_operation text, p_resource text, p_shown text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_known text := coalesce(current_setting('fencedstore.warned', true), '');
  v_resource text := left(p_resource, 500); -- a row of an index has room for that
  v_key text := E'\n=' || p_table::oid || p_operation || replace(v_resource, E'\n', E'\n ') || E'\n:';
  -- in a SECURITY DEFINER function current_user is its owner
  v_role text := coalesce(nullif(current_setting('role'), 'none'), session_user);
  v_app text := coalesce(current_setting('application_name'), '');
  v_code text;
BEGIN
  IF strpos(v_known, v_key) > 0 OR length(v_known) > 10000 THEN
    RETURN;
  END IF;
  BEGIN
    PERFORM fencedstore.refuse(p_table, p_operation, p_resource, p_shown);
  EXCEPTION WHEN SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' OR SQLSTATE 'ZF003' OR SQLSTATE 'ZF004' THEN
    v_code := SQLSTATE;
  END;
  PERFORM set_config('fencedstore.warned', v_known || v_key, true);
  -- Only at read committed can a counter be passed over without an error. Serializable
  -- transactions that read this table would depend on each other, and be aborted.
  IF current_setting('transaction_isolation') = 'read committed' THEN
    UPDATE fencedstore.warned SET transactions = transactions + 1, last_at = clock_timestamp(), last_pid = pg_backend_pid()
     WHERE id = (SELECT id FROM fencedstore.warned
                  WHERE resource = v_resource AND table_name = p_table::text AND operation = p_operation
                    AND code = v_code AND role = v_role AND application_name = v_app
                  LIMIT 1 FOR UPDATE SKIP LOCKED);
    IF FOUND THEN
      RETURN;
    END IF;
  END IF;
  INSERT INTO fencedstore.warned (role, application_name, table_name, operation, resource, code, transactions, first_at, last_at, last_pid)
  VALUES (v_role, v_app, p_table::text, p_operation, v_resource, v_code, 1, clock_timestamp(), clock_timestamp(), pg_backend_pid());
END $$;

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

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 9';

END $down$;
-- +goose StatementEnd
