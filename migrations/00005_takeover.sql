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
IF v_have >= 5 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 4 THEN
  RAISE EXCEPTION 'the role % has not applied migration 4', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- Takeover from paused holders, claims in groups, and forgetting in linear time.
-- This migration locks no existing table.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 5';

-- transactions is like holders, but leaves out other resources with the same 32-bit hash.
-- vxid identifies a transaction within its session. guarded is false for a claim.
--
-- A guard tags its transaction with a second advisory lock, on a 64-bit hash. Triggers, large
-- sets and guards from before this migration leave no tag. Such a transaction is listed only
-- if no other mark has the 32-bit hash, which takes a scan of the table.
CREATE FUNCTION fencedstore.transactions(p_resource text) RETURNS TABLE (pid int, vxid text, guarded boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH held AS MATERIALIZED (
    SELECT pid, virtualtransaction, mode, objsubid, classid::bigint << 32 | objid::bigint AS key
      FROM pg_locks
     WHERE locktype = 'advisory' AND granted AND pid <> pg_backend_pid()
       AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
  SELECT pid, virtualtransaction, bool_and(mode = 'ShareLock')
    FROM held
   WHERE objsubid = 2 AND key = 1179538243::bigint << 32 | (hashtext(p_resource COLLATE "C") & 4294967295)
   GROUP BY 1, 2
  HAVING CASE WHEN min(pid) IN (SELECT pid FROM held WHERE objsubid = 1 AND key = hashtextextended(p_resource COLLATE "C", 1179538243)) THEN true
              ELSE NOT EXISTS (SELECT FROM fencedstore.fence
                                WHERE hashtext(resource) = hashtext(p_resource COLLATE "C") AND resource <> p_resource COLLATE "C") END
$$;

-- terminate ends a session, with the caller's rights, if that very transaction still has the
-- resource's lock. It returns false if the session has moved on, and NULL if a right is
-- missing. Postgres cannot end a transaction by its ID, so check and signal are as close
-- together as they can be: in one statement.
CREATE FUNCTION fencedstore.terminate(p_resource text, p_pid int, p_vxid text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN (SELECT pg_terminate_backend(pid) FROM pg_locks
           WHERE pid = p_pid AND virtualtransaction = p_vxid AND locktype = 'advisory' AND granted
             AND classid = 1179538243 AND objid = (hashtext(p_resource COLLATE "C") & 4294967295)::oid
           LIMIT 1) IS TRUE;
EXCEPTION WHEN insufficient_privilege THEN
  RETURN NULL;
END $$;

-- evict_older is the part of take_over that runs with the owner's rights. ended is the result
-- of terminate.
CREATE FUNCTION fencedstore.evict_older(p_resource text, p_fence bigint, p_wait_ms bigint, p_min_age_ms bigint)
RETURNS TABLE (pid int, vxid text, mark bigint, ended boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.take_over needs READ COMMITTED' USING ERRCODE = 'ZF005';
  END IF;
  PERFORM fencedstore.cap('lock_timeout', p_wait_ms);
  FOR pid, vxid IN SELECT t.pid, t.vxid FROM fencedstore.transactions(p_resource) t WHERE t.guarded LOOP
    -- Short transactions end by themselves meanwhile. They are the ones that could move on
    -- between the check and the signal.
    IF mark IS NULL THEN
      PERFORM pg_sleep(least(p_wait_ms / 4, 50) / 1000.0);
    END IF;
    -- Read after the list: marks only rise, so no listed transaction has a newer fence.
    SELECT fence_id INTO mark FROM fencedstore.fence
     WHERE resource = p_resource COLLATE "C" AND fence_id < p_fence
       AND (p_min_age_ms IS NULL OR claimed_at < clock_timestamp() - p_min_age_ms * interval '1 ms');
    EXIT WHEN NOT FOUND;
    ended := fencedstore.terminate(p_resource, pid, vxid);
    RETURN NEXT;
  END LOOP;
END $$;

-- take_over ends the transactions that older fences guard on the resource, and claims before
-- their holder can begin others. It uses the owner's rights, and then the caller's: every role
-- may end its own sessions. It ends nothing if the fence does not exceed the mark, or if the
-- mark is younger than p_min_age_ms.
--
-- evicted and denied are the sessions that it ended, and had no right to end; older is their
-- fence. A busy or refused claim is no error here, since that would hide them: if claimed is
-- false, call claim.
CREATE FUNCTION fencedstore.take_over(p_resource text, p_fence bigint, p_holder bytea, p_wait_ms bigint, p_min_age_ms bigint DEFAULT NULL,
  OUT claimed boolean, OUT older bigint, OUT evicted int[], OUT denied int[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v record;
  v_until timestamptz := clock_timestamp() + p_wait_ms * interval '1 ms';
BEGIN
  FOR v IN SELECT * FROM fencedstore.evict_older(p_resource, p_fence, p_wait_ms, p_min_age_ms) LOOP
    older := v.mark;
    v.ended := coalesce(v.ended, fencedstore.terminate(p_resource, v.pid, v.vxid));
    IF v.ended THEN
      evicted := evicted || v.pid;
    ELSIF v.ended IS NULL THEN
      denied := denied || v.pid;
    END IF;
  END LOOP;
  PERFORM fencedstore.claim(p_resource, p_fence, p_holder, (extract(epoch FROM v_until - clock_timestamp()) * 1000)::bigint);
  claimed := true;
EXCEPTION WHEN lock_not_available OR deadlock_detected OR SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' THEN
  claimed := false;
END $$;

-- claim_many claims fences of distinct resources in one commit, and waits for no holder. It
-- returns the positions, from 1, of those that it leaves to claim: the busy ones, and those
-- that do not exceed both their mark and the floor.
CREATE FUNCTION fencedstore.claim_many(p_resources text[], p_fences bigint[], p_holders bytea[]) RETURNS int[]
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  v_locked boolean[];
  v_distinct bigint;
  v_claimed text[];
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.claim_many needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF (cardinality(p_resources) BETWEEN 1 AND 1000) IS NOT TRUE THEN -- each takes a lock until the end
    RAISE EXCEPTION 'between 1 and 1000 fences are claimed at a time' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF current_setting('synchronous_commit') IN ('off', 'local', 'remote_write') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  SELECT array_agg(pg_try_advisory_xact_lock(1179538243, hashtext(r COLLATE "C")) ORDER BY n), count(DISTINCT r COLLATE "C")
    INTO v_locked, v_distinct FROM unnest(p_resources) WITH ORDINALITY a(r, n);
  IF v_distinct <> cardinality(p_resources) THEN
    RAISE EXCEPTION 'a resource is NULL or named twice' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  -- a statement of its own, so that it reads the floor after it has the locks
  WITH written AS (
    INSERT INTO fencedstore.fence AS f (resource, fence_id, holder, claimed_at)
    SELECT a.resource, a.fence_id, sha256(a.holder), clock_timestamp()
      FROM unnest(p_resources, p_fences, p_holders, v_locked) a(resource, fence_id, holder, locked)
     WHERE a.locked AND a.fence_id > coalesce((SELECT fence_id FROM fencedstore.floor), 0)
    ON CONFLICT (resource) DO UPDATE
      SET fence_id = EXCLUDED.fence_id, holder = EXCLUDED.holder, claimed_at = EXCLUDED.claimed_at
      WHERE f.fence_id < EXCLUDED.fence_id
    RETURNING f.resource)
  SELECT coalesce(array_agg(resource), '{}') INTO v_claimed FROM written;
  IF cardinality(v_claimed) = v_distinct THEN
    RETURN '{}';
  END IF;
  RETURN ARRAY(SELECT n FROM unnest(p_resources) WITH ORDINALITY a(r, n) WHERE r COLLATE "C" <> ALL (v_claimed));
END $$;

-- Where the last forget stopped. It is only a hint: any value is safe.
CREATE TABLE fencedstore.forget_cursor (
  one          boolean PRIMARY KEY DEFAULT true CHECK (one),
  resume_after tid     NOT NULL
);

-- Before functions are replaced: seal would take their grants back.
PERFORM fencedstore.seal();
REVOKE ALL ON TABLE fencedstore.forget_cursor FROM PUBLIC;
REVOKE ALL ON FUNCTION fencedstore.transactions, fencedstore.terminate, fencedstore.evict_older,
  fencedstore.take_over, fencedstore.claim_many FROM PUBLIC;
-- Whoever may claim needs no new grant.
FOR v_role IN SELECT CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END
                FROM pg_catalog.pg_proc p, pg_catalog.aclexplode(p.proacl) a
               WHERE p.oid = 'fencedstore.claim(text, bigint, bytea, bigint)'::regprocedure LOOP
  EXECUTE 'GRANT EXECUTE ON FUNCTION fencedstore.claim_many, fencedstore.take_over, fencedstore.evict_older, fencedstore.terminate TO ' || v_role;
END LOOP;

-- guard is that of migration 1, and also sets the tag that transactions reads.
CREATE OR REPLACE FUNCTION fencedstore.guard(p_resource text, p_fence bigint, p_holder bytea, p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_hash bytea := sha256(p_holder);
  v_shown text COLLATE "C" := current_setting('fencedstore.shown', true);
  v_entry text COLLATE "C" := E'\n=' || replace(p_resource COLLATE "C", E'\n', E'\n ') || E'\n:' || p_fence || ':' || encode(p_holder, 'hex') || ';';
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'a standby may not know the newest fence'
      USING ERRCODE = 'read_only_sql_transaction', HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- where there is nothing to compare with, cap would take half as long as all
  -- the rest
  IF p_left_ms IS NULL THEN
  ELSIF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  ELSIF set_config('idle_in_transaction_session_timeout',
                   least(greatest(p_left_ms, 1), 2147483647)::text, true) IS NULL THEN
  END IF;
  IF pg_advisory_xact_lock_shared(1179538243, hashtext(p_resource COLLATE "C")) IS NULL THEN END IF;
  IF current_setting('transaction_isolation') = 'read committed' THEN
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  ELSE -- the snapshot may be older than the lock: 40001 when a claim came between
    PERFORM FROM fencedstore.fence WHERE resource = p_resource COLLATE "C" FOR SHARE;
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  END IF;
  IF NOT FOUND THEN
    PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
  END IF;
  IF pg_try_advisory_xact_lock_shared(hashtextextended(p_resource COLLATE "C", 1179538243)) THEN END IF;
  -- the newest entry first: that is the one that is looked at
  IF strpos(v_shown, v_entry) > 0 THEN
  ELSIF set_config('fencedstore.shown', v_entry || coalesce(v_shown, ''), true) IS NULL THEN
  END IF;
END $$;

-- guard_many does so for up to 32 resources, whose locks then fit the default
-- max_locks_per_transaction.
CREATE OR REPLACE FUNCTION fencedstore.guard_many(p_resources text[], p_fences bigint[], p_holders bytea[], p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_key   int;
  v_found record;
  v_mark  text;
  v_shown text COLLATE "C" := coalesce(current_setting('fencedstore.shown', true), '');
  v_entry text COLLATE "C";
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'a standby may not know the newest fence'
      USING ERRCODE = 'read_only_sql_transaction', HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- nothing to check would mean that anything passes
  IF coalesce(cardinality(p_resources), 0) = 0 THEN
    RAISE EXCEPTION 'fencedstore.guard_many needs at least one fence' USING ERRCODE = '22023';
  END IF;
  IF p_left_ms IS NOT NULL THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  END IF;
  FOR v_key IN SELECT DISTINCT hashtext(r COLLATE "C") FROM unnest(p_resources) r ORDER BY 1 LOOP
    IF pg_advisory_xact_lock_shared(1179538243, v_key) IS NULL THEN END IF;
  END LOOP;
  -- from here on statements of their own, whose snapshots are newer than the
  -- locks; at higher levels they are not: 40001 when a claim came between
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    PERFORM FROM fencedstore.fence WHERE resource = ANY (p_resources COLLATE "C") FOR SHARE;
  END IF;
  SELECT a.resource, a.fence_id, sha256(a.holder) AS hash INTO v_found
    FROM unnest(p_resources, p_fences, p_holders) WITH ORDINALITY a(resource, fence_id, holder, n)
   WHERE NOT EXISTS (SELECT FROM fencedstore.fence f
                      WHERE f.resource = a.resource COLLATE "C" AND f.fence_id = a.fence_id AND f.holder = sha256(a.holder))
   ORDER BY a.n LIMIT 1;
  IF NOT FOUND THEN
    IF cardinality(p_resources) <= 32 THEN
      PERFORM pg_try_advisory_xact_lock_shared(hashtextextended(r COLLATE "C", 1179538243)) FROM unnest(p_resources) r;
    END IF;
    -- show the fences to the triggers of protected tables, as guard does
    SELECT string_agg(E'\n=' || replace(resource COLLATE "C", E'\n', E'\n ') || E'\n:' || fence_id || ':' || encode(holder, 'hex') || ';', '') INTO v_entry
      FROM unnest(p_resources, p_fences, p_holders) a(resource, fence_id, holder);
    IF strpos(v_shown, v_entry) = 0 THEN
      PERFORM set_config('fencedstore.shown', v_entry || v_shown, true);
    END IF;
    RETURN;
  END IF;
  BEGIN
    PERFORM fencedstore.reject(v_found.resource, v_found.fence_id, v_found.hash);
  EXCEPTION WHEN SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' OR SQLSTATE 'ZF003' THEN
    GET STACKED DIAGNOSTICS v_mark = PG_EXCEPTION_DETAIL;
    RAISE EXCEPTION '%', SQLERRM
      USING ERRCODE = SQLSTATE, DETAIL = v_mark, CONSTRAINT = coalesce(v_found.resource, '');
  END;
END $$;

-- evict is that of migration 1, for exactly this resource.
CREATE OR REPLACE FUNCTION fencedstore.evict(p_resource text) RETURNS int[]
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_other record;
  v_ended int[];
BEGIN
  SELECT h.pid, r.rolname, r.rolsuper INTO v_other
    FROM fencedstore.transactions(p_resource) h JOIN pg_stat_activity a USING (pid) JOIN pg_roles r ON r.oid = a.usesysid
   WHERE NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)
     AND (r.rolsuper OR NOT (pg_has_role(r.oid, 'usage') OR pg_has_role('pg_signal_backend', 'usage')))
   ORDER BY r.rolsuper DESC LIMIT 1;
  IF v_other.rolsuper THEN
    RAISE EXCEPTION 'server process % belongs to the superuser "%": only a superuser can end it', v_other.pid, v_other.rolname
      USING ERRCODE = '42501';
  ELSIF FOUND THEN
    RAISE EXCEPTION 'server process % belongs to "%": "%" may not end it', v_other.pid, v_other.rolname, current_user
      USING ERRCODE = '42501', DETAIL = format('%I', current_user),
            HINT = format('GRANT pg_signal_backend TO %I', current_user);
  END IF;
  IF NOT has_function_privilege('pg_terminate_backend(int, bigint)', 'execute') THEN
    RAISE EXCEPTION '"%" may not execute pg_terminate_backend', current_user USING ERRCODE = '42501';
  END IF;
  SELECT coalesce(array_agg(pid), '{}') INTO v_ended
    FROM fencedstore.transactions(p_resource) WHERE fencedstore.terminate(p_resource, pid, vxid);
  RETURN v_ended;
END $$;

-- forget is that of migration 1, but walks the table in physical order and resumes where the
-- last call stopped. An index on claimed_at would cost every claim its heap-only update.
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

-- The functions of migration 1. No mark is lost.
CREATE OR REPLACE FUNCTION fencedstore.guard(p_resource text, p_fence bigint, p_holder bytea, p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_hash bytea := sha256(p_holder);
  v_shown text COLLATE "C" := current_setting('fencedstore.shown', true);
  v_entry text COLLATE "C" := E'\n=' || replace(p_resource COLLATE "C", E'\n', E'\n ') || E'\n:' || p_fence || ':' || encode(p_holder, 'hex') || ';';
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'a standby may not know the newest fence'
      USING ERRCODE = 'read_only_sql_transaction', HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- where there is nothing to compare with, cap would take half as long as all
  -- the rest
  IF p_left_ms IS NULL THEN
  ELSIF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  ELSIF set_config('idle_in_transaction_session_timeout',
                   least(greatest(p_left_ms, 1), 2147483647)::text, true) IS NULL THEN
  END IF;
  IF pg_advisory_xact_lock_shared(1179538243, hashtext(p_resource COLLATE "C")) IS NULL THEN END IF;
  IF current_setting('transaction_isolation') = 'read committed' THEN
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  ELSE -- the snapshot may be older than the lock: 40001 when a claim came between
    PERFORM FROM fencedstore.fence WHERE resource = p_resource COLLATE "C" FOR SHARE;
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  END IF;
  IF NOT FOUND THEN
    PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
  END IF;
  -- the newest entry first: that is the one that is looked at
  IF strpos(v_shown, v_entry) > 0 THEN
  ELSIF set_config('fencedstore.shown', v_entry || coalesce(v_shown, ''), true) IS NULL THEN
  END IF;
END $$;

CREATE OR REPLACE FUNCTION fencedstore.guard_many(p_resources text[], p_fences bigint[], p_holders bytea[], p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_key   int;
  v_found record;
  v_mark  text;
  v_shown text COLLATE "C" := coalesce(current_setting('fencedstore.shown', true), '');
  v_entry text COLLATE "C";
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'a standby may not know the newest fence'
      USING ERRCODE = 'read_only_sql_transaction', HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- nothing to check would mean that anything passes
  IF coalesce(cardinality(p_resources), 0) = 0 THEN
    RAISE EXCEPTION 'fencedstore.guard_many needs at least one fence' USING ERRCODE = '22023';
  END IF;
  IF p_left_ms IS NOT NULL THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  END IF;
  FOR v_key IN SELECT DISTINCT hashtext(r COLLATE "C") FROM unnest(p_resources) r ORDER BY 1 LOOP
    IF pg_advisory_xact_lock_shared(1179538243, v_key) IS NULL THEN END IF;
  END LOOP;
  -- from here on statements of their own, whose snapshots are newer than the
  -- locks; at higher levels they are not: 40001 when a claim came between
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    PERFORM FROM fencedstore.fence WHERE resource = ANY (p_resources COLLATE "C") FOR SHARE;
  END IF;
  SELECT a.resource, a.fence_id, sha256(a.holder) AS hash INTO v_found
    FROM unnest(p_resources, p_fences, p_holders) WITH ORDINALITY a(resource, fence_id, holder, n)
   WHERE NOT EXISTS (SELECT FROM fencedstore.fence f
                      WHERE f.resource = a.resource COLLATE "C" AND f.fence_id = a.fence_id AND f.holder = sha256(a.holder))
   ORDER BY a.n LIMIT 1;
  IF NOT FOUND THEN
    -- show the fences to the triggers of protected tables, as guard does
    SELECT string_agg(E'\n=' || replace(resource COLLATE "C", E'\n', E'\n ') || E'\n:' || fence_id || ':' || encode(holder, 'hex') || ';', '') INTO v_entry
      FROM unnest(p_resources, p_fences, p_holders) a(resource, fence_id, holder);
    IF strpos(v_shown, v_entry) = 0 THEN
      PERFORM set_config('fencedstore.shown', v_entry || v_shown, true);
    END IF;
    RETURN;
  END IF;
  BEGIN
    PERFORM fencedstore.reject(v_found.resource, v_found.fence_id, v_found.hash);
  EXCEPTION WHEN SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' OR SQLSTATE 'ZF003' THEN
    GET STACKED DIAGNOSTICS v_mark = PG_EXCEPTION_DETAIL;
    RAISE EXCEPTION '%', SQLERRM
      USING ERRCODE = SQLSTATE, DETAIL = v_mark, CONSTRAINT = coalesce(v_found.resource, '');
  END;
END $$;

CREATE OR REPLACE FUNCTION fencedstore.evict(p_resource text) RETURNS int[]
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_other record;
  v_ended int[];
BEGIN
  SELECT h.pid, r.rolname, r.rolsuper INTO v_other
    FROM fencedstore.holders(p_resource) h JOIN pg_stat_activity a USING (pid) JOIN pg_roles r ON r.oid = a.usesysid
   WHERE NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)
     AND (r.rolsuper OR NOT (pg_has_role(r.oid, 'usage') OR pg_has_role('pg_signal_backend', 'usage')))
   ORDER BY r.rolsuper DESC LIMIT 1;
  IF v_other.rolsuper THEN
    RAISE EXCEPTION 'server process % belongs to the superuser "%": only a superuser can end it', v_other.pid, v_other.rolname
      USING ERRCODE = '42501';
  ELSIF FOUND THEN
    RAISE EXCEPTION 'server process % belongs to "%": "%" may not end it', v_other.pid, v_other.rolname, current_user
      USING ERRCODE = '42501', DETAIL = format('%I', current_user),
            HINT = format('GRANT pg_signal_backend TO %I', current_user);
  END IF;
  SELECT coalesce(array_agg(pid), '{}') INTO v_ended
    FROM fencedstore.holders(p_resource) WHERE pg_terminate_backend(pid);
  RETURN v_ended;
END $$;

CREATE OR REPLACE FUNCTION fencedstore.forget(p_before timestamptz, p_max int DEFAULT 1000, p_one_counter boolean DEFAULT false) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v record;
  v_fence bigint;
  v_floor bigint := 0;
  v_count bigint := 0;
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.forget needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF (p_before <= clock_timestamp() - interval '1 hour') IS NOT TRUE THEN
    RAISE EXCEPTION 'claims of the last hour are not forgotten' USING ERRCODE = 'invalid_parameter_value';
  ELSIF (p_max BETWEEN 1 AND 1000) IS NOT TRUE THEN -- each takes a lock until the end
    RAISE EXCEPTION 'between 1 and 1000 claims are forgotten at a time' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  FOR v IN SELECT resource, fence_id FROM fencedstore.fence WHERE claimed_at < p_before ORDER BY claimed_at LIMIT p_max LOOP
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
  RETURN v_count;
END $$;

DROP TABLE fencedstore.forget_cursor;
DROP FUNCTION fencedstore.claim_many, fencedstore.take_over, fencedstore.evict_older, fencedstore.terminate, fencedstore.transactions;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 4';

END $down$;
-- +goose StatementEnd
