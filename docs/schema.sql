-- fenced's schema in Postgres, explained
--
-- This file is for reading; "fenced migrate up" installs the schema. A test keeps the code equal
-- to that of the migrations. The file omits grants, initial rows and goose's version table.
--
-- A lock's holder has a fence: the name of a resource, an ID that rises with each holder, and a
-- random secret. The arguments p_resource, p_fence and p_holder are these three.
--
--   mark   the newest fence that was claimed for a resource; an older fence is stale
--   floor  an ID that a fence must exceed if its resource has no mark
--   claim  commits a new holder's fence as the mark, before that holder reads anything
--   guard  begins each of the holder's transactions, and fails unless the fence is the mark
--
-- An advisory lock keeps a claim from coming between a guard and its commit. Both of these
-- advisory locks last until the transaction ends:
--
--   lock           key                                     taken by
--   resource lock  (1179538243, hashtext(resource))        claim: exclusive; guard: shared
--   tag lock       hashtextextended(resource, 1179538243)  guard: shared; it blocks nobody
--
-- The tag lock tells eviction which resource a transaction guards if two 32-bit hashes collide.
--
-- A guard also writes its fence into the setting fencedstore.shown, for the triggers of protected
-- tables. A forged entry gains nothing, because the triggers compare it with the mark again.
--
--   SQLSTATE  cause                                               DETAIL
--   ZF001     The fence is stale.                                 the mark, or the floor
--   ZF002     Another holder has claimed the same ID.             the mark
--   ZF003     The fence was never claimed here.                   the mark, or 0
--   ZF004     A write has no fence.                               the resource, if known
--   ZF005     The function needs READ COMMITTED.
--   ZF006     A mark's ID is out of the range that forget or raise can handle.
--
-- Applications need no right on the tables, because SECURITY DEFINER functions access them as the
-- schema's owner. Each such function pins search_path, so that a caller cannot substitute code.
-- Names are compared with COLLATE "C", because an argument can bring a collation of its own.
--
-- sql.md shows the protocol by example. internals/design.md#postgres says why simpler forms fail.
-- "go doc fenced/migrations" lists the grants that each feature needs.
--
-- Sections: tables; claim and guard; eviction; protected tables; row mode; once; housekeeping.

-- ================================================================================================
-- Tables
-- ================================================================================================

-- This table stores the newest claimed fence of each resource, which is called the resource's mark.
--
-- Never delete a row by hand, because a paused old holder could then claim the resource again.
-- forget() deletes rows safely.
CREATE TABLE fencedstore.fence (
  -- The lock's name. Callers must double each backslash, and write a NUL or a byte that is not
  -- valid UTF-8 as \xNN. The Go client does that for them.
  resource   text COLLATE "C" PRIMARY KEY CHECK (octet_length(resource) BETWEEN 1 AND 2048),
  fence_id   bigint      NOT NULL CHECK (fence_id > 0),
  -- The SHA-256 of the holder's secret, so that a reader of this table cannot forge the fence.
  holder     bytea       NOT NULL CHECK (octet_length(holder) = 32),
  claimed_at timestamptz NOT NULL
) WITH (fillfactor = 50); -- leaves room on the page for the next claim's row version

-- This table's single row holds the floor: the ID that a fence must exceed if its resource has no
-- row in fencedstore.fence. forget() lifts the floor when it deletes rows there, so that the
-- holders of the deleted fences remain stale.
CREATE TABLE fencedstore.floor (
  one      boolean PRIMARY KEY DEFAULT true CHECK (one),
  fence_id bigint  NOT NULL CHECK (fence_id >= 0)
);

-- This table's single row holds the position at which forget() resumes its scan of
-- fencedstore.fence. Any value is safe, because the scan wraps around.
CREATE TABLE fencedstore.forget_cursor (
  one          boolean PRIMARY KEY DEFAULT true CHECK (one),
  resume_after tid     NOT NULL
);

-- This table stores the idempotency key of each finished job. once() inserts the key in the same
-- transaction as the job's work.
CREATE TABLE fencedstore.once (
  key     text COLLATE "C" PRIMARY KEY -- escaped like the column fence.resource
          CHECK (octet_length(key) BETWEEN 1 AND 2048),
  done_at timestamptz NOT NULL
);

CREATE INDEX once_done_at ON fencedstore.once (done_at); -- for forget_once

-- This table counts the transactions that wrote without a valid fence to a table in warn-only mode.
-- One count may be split over several rows, so that concurrent writers never wait for a row lock.
-- warn() supplies each id itself, and does not use the column's sequence.
CREATE TABLE fencedstore.warned (
  id               bigint      GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  role             text        NOT NULL,
  application_name text        NOT NULL,
  table_name       text        NOT NULL,
  operation        text        NOT NULL,
  resource         text        NOT NULL COLLATE "C",
  code             text        NOT NULL,
  transactions     bigint      NOT NULL,
  first_at         timestamptz NOT NULL,
  last_at          timestamptz NOT NULL,
  last_pid         int         NOT NULL
) WITH (fillfactor = 50);

CREATE INDEX ON fencedstore.warned (resource, table_name);

-- This view is for operators. It adds up the partial counts in fencedstore.warned.
CREATE VIEW fencedstore.warnings AS
  SELECT role, application_name, table_name, operation, resource, code,
         sum(transactions)::bigint AS transactions,
         min(first_at) AS first_at, max(last_at) AS last_at,
         (array_agg(last_pid ORDER BY last_at DESC))[1] AS last_pid
    FROM fencedstore.warned
   GROUP BY role, application_name, table_name, operation, resource, code;

-- ================================================================================================
-- Claim and guard
-- ================================================================================================

-- claim stores a fence as the newest one of its resource (the mark), and returns the previous ID,
-- or 0. Run it in a transaction of its own, before the holder's first read. It waits until the
-- guarded transactions of older holders have ended. It is safe to retry.
--
-- It raises:
--   ZF001  if the fence is stale
--   ZF002  if another holder has claimed the same ID
--   ZF005  if the isolation level is not READ COMMITTED
--   55P03  if the wait exceeds p_wait_ms (which must not be NULL), or a timeout of the session
CREATE FUNCTION fencedstore.claim(
  p_resource text, p_fence bigint, p_holder bytea, p_wait_ms bigint
) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_hash bytea := sha256(p_holder);
  v_mark bigint;
  v_again boolean;
BEGIN
  -- A higher isolation level keeps one snapshot, which would miss a claim that commits while this
  -- call waits for the advisory lock.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.claim needs READ COMMITTED' USING ERRCODE = 'ZF005';
  END IF;
  -- Set the timeout before the first read. Even a SELECT can block, because fencedstore.raise
  -- locks the whole table.
  PERFORM fencedstore.cap('lock_timeout', p_wait_ms);
  SELECT fence_id, fence_id = p_fence AND holder = v_hash INTO v_mark, v_again
    FROM fencedstore.fence WHERE resource = p_resource COLLATE "C";
  -- Refuse a stale fence before it queues for the advisory lock, where it would block the current
  -- holder's new transactions. This check needs no lock, because the stored ID never falls.
  IF v_mark >= p_fence AND NOT v_again THEN
    PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
  END IF;
  -- Force a durable commit. If a crash undid the claim, the old holder could write again.
  IF current_setting('synchronous_commit') IN ('off', 'local', 'remote_write') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  -- If this fence is already stored, the call is a retry, and skips the advisory lock. Otherwise
  -- the retry would have to wait for the caller's own guarded transactions.
  IF v_again THEN
    -- The first attempt may not have reached a synchronous standby yet. Locking the row writes WAL,
    -- which makes our commit wait for that standby. FOR KEY SHARE blocks no guard or claim.
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence FOR KEY SHARE;
    IF FOUND THEN
      RETURN p_fence;
    END IF;
  END IF;
  -- Wait for the guarded transactions that are open, which hold this lock shared. New guards queue
  -- behind this request, so a busy holder cannot starve the claim.
  --
  -- Throughout this file, "IF f() IS NULL THEN END IF" is a cheaper "PERFORM f()": PL/pgSQL
  -- evaluates a simple condition without running a query.
  IF pg_advisory_xact_lock(1179538243, hashtext(p_resource COLLATE "C")) IS NULL THEN END IF;
  -- Read the stored ID again. This separate statement gets a new snapshot, which includes every
  -- claim that committed during the wait for the lock.
  SELECT fence_id INTO v_mark FROM fencedstore.fence WHERE resource = p_resource COLLATE "C";
  IF v_mark IS NULL THEN -- nested IFs, so that the usual claim skips the next query
    IF p_fence <= (SELECT fence_id FROM fencedstore.floor) THEN
      PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
    END IF;
  END IF;
  -- Store the fence if its ID is higher. If a concurrent retry has just stored the same fence,
  -- write it again, so that our commit also waits for a synchronous standby.
  INSERT INTO fencedstore.fence AS f (resource, fence_id, holder, claimed_at)
  VALUES (p_resource, p_fence, v_hash, clock_timestamp())
  ON CONFLICT (resource) DO UPDATE
    SET fence_id = EXCLUDED.fence_id, holder = EXCLUDED.holder, claimed_at = EXCLUDED.claimed_at
    WHERE f.fence_id < EXCLUDED.fence_id
       OR (f.fence_id = EXCLUDED.fence_id AND f.holder = EXCLUDED.holder);
  IF NOT FOUND THEN
    PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
  END IF;
  RETURN coalesce(v_mark, 0);
END $$;

-- guard checks that a fence is still the newest claimed fence of its resource, and blocks newer
-- claims until the transaction ends. Call it first in the transaction, and outside any savepoint,
-- because a rollback to the savepoint would release the guard's lock.
--
-- p_left_ms limits how long the transaction may be idle. NULL sets no limit. The limit does not end
-- the transaction of a holder that pauses during a COPY, or while the server sends it rows, because
-- that session is not idle. A claim must evict such a holder.
--
-- It raises:
--   ZF001  if the fence is stale
--   ZF002  if another holder has claimed the same ID
--   ZF003  if the fence is unclaimed, or its claim is not visible to this transaction
--   25006  on a standby, or in a read-only transaction above READ COMMITTED
--   40001  above READ COMMITTED, if a newer claim committed after the transaction's snapshot
CREATE FUNCTION fencedstore.guard(
  p_resource text, p_fence bigint, p_holder bytea, p_left_ms bigint DEFAULT NULL
) RETURNS void
-- The function must be VOLATILE, so that each statement gets a new snapshot. Otherwise it would
-- miss a claim that commits while it waits for the advisory lock.
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_hash bytea := sha256(p_holder);
  v_shown text COLLATE "C" := current_setting('fencedstore.shown', true);
  -- The fence's entry for the setting fencedstore.shown: "\n=RESOURCE\n:ID:SECRET_IN_HEX;".
  -- A newline in the name gets a space after it, so that no name can imitate another entry.
  v_entry text COLLATE "C" := E'\n=' || replace(p_resource COLLATE "C", E'\n', E'\n ')
    || E'\n:' || p_fence || ':' || encode(p_holder, 'hex') || ';';
BEGIN
  -- A standby may lack the newest claim, and would then accept a stale fence.
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'a standby may not know the newest fence'
      USING ERRCODE = 'read_only_sql_transaction',
            HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- Limit the transaction's idle time to p_left_ms. If the session already has an idle timeout,
  -- cap() picks the shorter of the two. Otherwise set the timeout directly, because calling cap()
  -- makes the guard about 50 % slower.
  IF p_left_ms IS NULL THEN
  ELSIF current_setting('idle_in_transaction_session_timeout') <> '0' THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  ELSIF set_config('idle_in_transaction_session_timeout',
                   least(greatest(p_left_ms, 1), 2147483647)::text, true) IS NULL THEN
  END IF;
  -- Take the resource's lock in shared mode. A claim needs it in exclusive mode, so no newer fence
  -- can be stored until this transaction ends.
  IF pg_advisory_xact_lock_shared(1179538243, hashtext(p_resource COLLATE "C")) IS NULL THEN END IF;
  IF current_setting('transaction_isolation') = 'read committed' THEN
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  ELSE
    -- Above READ COMMITTED, the snapshot may predate the newest claim. FOR SHARE then fails with a
    -- serialization error (40001), where a plain read would accept a stale fence.
    PERFORM FROM fencedstore.fence WHERE resource = p_resource COLLATE "C" FOR SHARE;
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id = p_fence AND holder = v_hash;
  END IF;
  IF NOT FOUND THEN
    PERFORM fencedstore.reject(p_resource, p_fence, v_hash);
  END IF;
  -- This second advisory lock blocks nobody. It is a tag, which fencedstore.transactions finds in
  -- pg_locks to choose the sessions to evict. The first lock is not enough for that: its key is a
  -- 32-bit hash, which an unrelated resource may share. This key has 64 bits.
  IF pg_try_advisory_xact_lock_shared(hashtextextended(p_resource COLLATE "C", 1179538243)) THEN
  END IF;
  -- Add the fence to the setting that the triggers of protected tables read. It goes in front,
  -- because the triggers use the first entry for a resource.
  IF strpos(v_shown, v_entry) > 0 THEN
  ELSIF set_config('fencedstore.shown', v_entry || coalesce(v_shown, ''), true) IS NULL THEN
  END IF;
END $$;

-- guard_many guards a transaction with several fences, given as three parallel arrays.
--
-- It raises the errors of guard(). For ZF001 to ZF003, the error's CONSTRAINT field names the
-- resource of the first refused fence. It raises 22023 if there is no fence.
CREATE FUNCTION fencedstore.guard_many(
  p_resources text[], p_fences bigint[], p_holders bytea[], p_left_ms bigint DEFAULT NULL
) RETURNS void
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
      USING ERRCODE = 'read_only_sql_transaction',
            HINT = 'Read at the primary, or here without a guard.';
  END IF;
  -- An empty array would pass every check below, and leave the transaction unguarded.
  IF coalesce(cardinality(p_resources), 0) = 0 THEN
    RAISE EXCEPTION 'fencedstore.guard_many needs at least one fence' USING ERRCODE = '22023';
  END IF;
  IF p_left_ms IS NOT NULL THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  END IF;
  -- Lock in the order of the keys, to avoid deadlocks. Even shared locks need an order, because a
  -- shared request queues behind a waiting exclusive request.
  FOR v_key IN SELECT DISTINCT hashtext(r COLLATE "C") FROM unnest(p_resources) r ORDER BY 1 LOOP
    IF pg_advisory_xact_lock_shared(1179538243, v_key) IS NULL THEN END IF;
  END LOOP;
  -- Above READ COMMITTED, the snapshot may predate the newest claim. FOR SHARE then fails with a
  -- serialization error (40001), so the query below cannot accept a stale fence.
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    PERFORM FROM fencedstore.fence WHERE resource = ANY (p_resources COLLATE "C") FOR SHARE;
  END IF;
  SELECT a.resource, a.fence_id, sha256(a.holder) AS hash INTO v_found
    FROM unnest(p_resources, p_fences, p_holders) WITH ORDINALITY a(resource, fence_id, holder, n)
   WHERE NOT EXISTS (SELECT FROM fencedstore.fence f
                      WHERE f.resource = a.resource COLLATE "C"
                        AND f.fence_id = a.fence_id AND f.holder = sha256(a.holder))
   ORDER BY a.n LIMIT 1;
  IF NOT FOUND THEN
    -- As guard() does, take a second advisory lock for each resource, by which eviction finds this
    -- session in pg_locks. Skip that if there are over 32 resources, because all sessions share the
    -- server's lock table, whose size is fixed.
    IF cardinality(p_resources) <= 32 THEN
      PERFORM pg_try_advisory_xact_lock_shared(hashtextextended(r COLLATE "C", 1179538243))
         FROM unnest(p_resources) r;
    END IF;
    -- Add the fences to the setting that the triggers of protected tables read.
    SELECT string_agg(E'\n=' || replace(resource COLLATE "C", E'\n', E'\n ')
                      || E'\n:' || fence_id || ':' || encode(holder, 'hex') || ';', '') INTO v_entry
      FROM unnest(p_resources, p_fences, p_holders) a(resource, fence_id, holder);
    IF strpos(v_shown, v_entry) = 0 THEN
      PERFORM set_config('fencedstore.shown', v_entry || v_shown, true);
    END IF;
    RETURN;
  END IF;
  -- Catch the error of reject(), and add the resource's name, so that the client learns which fence
  -- was refused.
  BEGIN
    PERFORM fencedstore.reject(v_found.resource, v_found.fence_id, v_found.hash);
  EXCEPTION WHEN SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' OR SQLSTATE 'ZF003' THEN
    GET STACKED DIAGNOSTICS v_mark = PG_EXCEPTION_DETAIL;
    RAISE EXCEPTION '%', SQLERRM
      USING ERRCODE = SQLSTATE, DETAIL = v_mark, CONSTRAINT = coalesce(v_found.resource, '');
  END;
END $$;

-- enter parses a fence from its text form, and passes it to guard(). It is meant for psql scripts.
-- The form is ID:holder:resource, with special bytes percent-encoded. Another form raises 22023.
-- For a resource whose name is not UTF-8, call guard() directly.
CREATE FUNCTION fencedstore.enter(p_fence text, p_left_ms bigint DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_part text[];
BEGIN
  IF p_fence ~ '[[:space:]]' THEN
    RAISE EXCEPTION 'not a fence: the text contains whitespace, such as a line ending: trim it'
      USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF p_fence IS NULL
     OR p_fence !~ '^[1-9][0-9]{0,18}:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+:(%[0-9A-F]{2}|[A-Za-z0-9._~/-])+$'
  THEN
    -- The message does not quote p_fence, which contains the holder's secret.
    RAISE EXCEPTION 'not a fence: the text is not ID:holder:resource'
      USING ERRCODE = 'invalid_parameter_value';
  END IF;
  -- Postgres has no percent-decoder. So convert each of the three parts to hex, for decode().
  SELECT array_agg((SELECT string_agg(CASE WHEN length(m[1]) = 3 THEN substr(m[1], 2)
                                           ELSE encode(m[1]::bytea, 'hex') END, '' ORDER BY i)
                      FROM regexp_matches(part, '%..|.', 'g') WITH ORDINALITY r(m, i)) ORDER BY n)
    INTO v_part
    FROM unnest(string_to_array(p_fence, ':')) WITH ORDINALITY p(part, n);
  -- Stored resource names have their backslashes doubled. The E'' literals work under any value of
  -- the caller's standard_conforming_strings.
  PERFORM fencedstore.guard(replace(convert_from(decode(v_part[3], 'hex'), 'UTF8'), E'\\', E'\\\\'),
    split_part(p_fence, ':', 1)::bigint, decode(v_part[2], 'hex'), p_left_ms);
END $$;

-- claim_many claims up to 1,000 fences in one commit, without waiting for any holder. It skips a
-- fence if another transaction holds the resource's lock, or if the ID is too low. It returns the
-- array positions of the skipped fences. The caller passes each of those to claim(), which waits or
-- raises the exact error.
--
-- It raises:
--   ZF005  if the isolation level is not READ COMMITTED
--   22023  for no fence, too many fences, or a resource that is NULL or repeated
--   55P03  if it waits over 100 ms for a lock on a row or a table
CREATE FUNCTION fencedstore.claim_many(
  p_resources text[], p_fences bigint[], p_holders bytea[]
) RETURNS int[]
LANGUAGE plpgsql VOLATILE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  v_locked boolean[];
  v_distinct bigint;
  v_claimed text[];
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.claim_many needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF (cardinality(p_resources) BETWEEN 1 AND 1000) IS NOT TRUE THEN
    -- Each fence takes an advisory lock until the commit, and the server's lock table is finite.
    RAISE EXCEPTION 'between 1 and 1000 fences are claimed at a time'
      USING ERRCODE = 'invalid_parameter_value';
  END IF;
  IF current_setting('synchronous_commit') IN ('off', 'local', 'remote_write') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  SELECT array_agg(pg_try_advisory_xact_lock(1179538243, hashtext(r COLLATE "C")) ORDER BY n),
         count(DISTINCT r COLLATE "C")
    INTO v_locked, v_distinct FROM unnest(p_resources) WITH ORDINALITY a(r, n);
  IF v_distinct <> cardinality(p_resources) THEN
    RAISE EXCEPTION 'a resource is NULL or named twice' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  -- Keep this statement separate from the locking above, so that it gets a new snapshot. An older
  -- snapshot could miss that a concurrent forget has raised fencedstore.floor, and accept a stale
  -- fence.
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
  RETURN ARRAY(SELECT n FROM unnest(p_resources) WITH ORDINALITY a(r, n)
                WHERE r COLLATE "C" <> ALL (v_claimed));
END $$;

-- reject finds out why a fence was refused, and raises the matching error. It never returns.
--   ZF001  The fence is stale: a higher ID was claimed, or the resource has no row and the ID is
--          at most fencedstore.floor.
--   ZF002  Another holder has claimed the same ID.
--   ZF003  The fence was never claimed here.
-- The error's DETAIL is the ID that the fence was compared with, or 0 if there is none.
CREATE FUNCTION fencedstore.reject(p_resource text, p_fence bigint, p_hash bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v fencedstore.fence%ROWTYPE;
BEGIN
  SELECT * INTO v FROM fencedstore.fence WHERE resource = p_resource COLLATE "C";
  IF v.fence_id IS NULL AND p_fence <= (SELECT fence_id FROM fencedstore.floor) THEN
    RAISE EXCEPTION 'fence % on "%" is stale: at or below the floor', p_fence, p_resource
      USING ERRCODE = 'ZF001', DETAIL = (SELECT fence_id::text FROM fencedstore.floor);
  END IF;
  IF v.fence_id > p_fence THEN
    RAISE EXCEPTION 'fence % on "%" is stale: % was claimed', p_fence, p_resource, v.fence_id
      USING ERRCODE = 'ZF001', DETAIL = v.fence_id::text;
  ELSIF v.fence_id = p_fence AND v.holder <> p_hash THEN
    RAISE EXCEPTION 'fence % on "%" was claimed by another holder', p_fence, p_resource
      USING ERRCODE = 'ZF002', DETAIL = v.fence_id::text;
  END IF;
  RAISE EXCEPTION 'fence % on "%" was not claimed here', p_fence, p_resource
    USING ERRCODE = 'ZF003', DETAIL = coalesce(v.fence_id, 0)::text;
END $$;

-- cap lowers the timeout setting p_setting to p_ms, for the rest of the transaction. It keeps a
-- timeout that is already shorter. It sets at least 1 ms, because 0 would disable the timeout.
CREATE FUNCTION fencedstore.cap(p_setting text, p_ms bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_now bigint := extract(epoch FROM current_setting(p_setting)::interval) * 1000;
  v_statement text := current_setting('statement_timeout');
  v_transaction text := current_setting('transaction_timeout', true); -- NULL before Postgres 17
BEGIN
  -- Keep lock_timeout within 3/4 of the other timeouts, so that it fires first. Only its error
  -- (55P03) tells the client that another transaction was in the way.
  IF p_setting = 'lock_timeout' AND v_statement <> '0' THEN
    p_ms := least(p_ms, extract(epoch FROM v_statement::interval) * 750);
  END IF;
  IF p_setting = 'lock_timeout' AND v_transaction <> '0' THEN
    p_ms := least(p_ms, extract(epoch FROM v_transaction::interval
                                           - (clock_timestamp() - transaction_timestamp())) * 750);
  END IF;
  IF v_now = 0 OR p_ms < v_now THEN
    PERFORM set_config(p_setting, least(greatest(p_ms, 1), 2147483647)::text, true);
  END IF;
END $$;

-- ================================================================================================
-- Eviction
-- ================================================================================================

-- take_over claims a resource whose previous holder is stuck inside a transaction. It terminates
-- that holder's sessions, and calls claim() at once, before the holder can begin another
-- transaction. It terminates nothing unless p_fence is higher than the stored ID. If p_min_age_ms
-- is set, the previous claim must also be at least that old.
--
-- It returns:
--   claimed  false if the claim has failed; call claim() to learn why
--   older    the ID of the old holder's fence, or NULL if there was nobody to evict
--   evicted  the process IDs of the terminated sessions, or NULL
--   denied   the process IDs of the sessions that it had no right to terminate, or NULL
--
-- It raises ZF005 if the isolation level is not READ COMMITTED.
CREATE FUNCTION fencedstore.take_over(
  p_resource text, p_fence bigint, p_holder bytea, p_wait_ms bigint,
  p_min_age_ms bigint DEFAULT NULL,
  OUT claimed boolean, OUT older bigint, OUT evicted int[], OUT denied int[])
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v record;
  v_until timestamptz := clock_timestamp() + p_wait_ms * interval '1 ms';
BEGIN
  FOR v IN SELECT * FROM fencedstore.evict_older(p_resource, p_fence, p_wait_ms, p_min_age_ms) LOOP
    older := v.mark;
    -- v.ended is NULL if the schema's owner had no right to terminate the session. Try again with
    -- the caller's rights, because every role may terminate its own sessions.
    v.ended := coalesce(v.ended, fencedstore.terminate(p_resource, v.pid, v.vxid));
    IF v.ended THEN
      evicted := evicted || v.pid;
    ELSIF v.ended IS NULL THEN
      denied := denied || v.pid;
    END IF;
  END LOOP;
  PERFORM fencedstore.claim(p_resource, p_fence, p_holder,
    (extract(epoch FROM v_until - clock_timestamp()) * 1000)::bigint);
  claimed := true;
-- If the claim timed out or was refused, return claimed = false instead of the error, so that the
-- caller still learns which sessions were terminated.
EXCEPTION WHEN lock_not_available OR deadlock_detected OR SQLSTATE 'ZF001' OR SQLSTATE 'ZF002' THEN
  claimed := false;
END $$;

-- evict_older is the part of take_over() that runs with the rights of the schema's owner. It tries
-- to terminate each session of an older holder, and returns one row for each. The column "ended" is
-- true if the session was signalled, false if its transaction was already over, and NULL if the
-- owner lacks the right.
CREATE FUNCTION fencedstore.evict_older(
  p_resource text, p_fence bigint, p_wait_ms bigint, p_min_age_ms bigint
) RETURNS TABLE (pid int, vxid text, mark bigint, ended boolean)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.take_over needs READ COMMITTED' USING ERRCODE = 'ZF005';
  END IF;
  PERFORM fencedstore.cap('lock_timeout', p_wait_ms);
  FOR pid, vxid IN SELECT t.pid, t.vxid FROM fencedstore.transactions(p_resource) t
                    WHERE t.guarded LOOP
    -- On the first iteration, when the variable mark is still NULL, let short transactions finish.
    -- Otherwise one could end just before our signal, which would then abort its session's next
    -- transaction.
    IF mark IS NULL THEN
      PERFORM pg_sleep(least(p_wait_ms / 4, 50) / 1000.0);
    END IF;
    -- Read the stored fence ID only after listing the transactions. That ID never falls, so if it
    -- is still below p_fence, every listed transaction belongs to an older holder.
    SELECT fence_id INTO mark FROM fencedstore.fence
     WHERE resource = p_resource COLLATE "C" AND fence_id < p_fence
       AND (p_min_age_ms IS NULL
            OR claimed_at < clock_timestamp() - p_min_age_ms * interval '1 ms');
    EXIT WHEN NOT FOUND;
    ended := fencedstore.terminate(p_resource, pid, vxid);
    RETURN NEXT;
  END LOOP;
END $$;

-- evict lets an operator terminate the sessions that hold the resource's advisory lock, whatever
-- their fence. It returns their process IDs. It does not end prepared transactions. A session that
-- commits just before the signal arrives is still terminated.
--
-- It runs with the rights of the schema's owner. If the owner may not terminate every session,
-- evict terminates none, and raises 42501. If granting pg_signal_backend to the owner would help,
-- the error's DETAIL is the owner's name, and its HINT is the GRANT statement.
CREATE FUNCTION fencedstore.evict(p_resource text) RETURNS int[]
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_other record;
  v_ended int[];
BEGIN
  -- Before terminating any session, look for one that the schema's owner may not terminate.
  SELECT h.pid, r.rolname, r.rolsuper INTO v_other
    FROM fencedstore.transactions(p_resource) h
    JOIN pg_stat_activity a USING (pid)
    JOIN pg_roles r ON r.oid = a.usesysid
   WHERE NOT (SELECT rolsuper FROM pg_roles WHERE rolname = current_user)
     AND (r.rolsuper
          OR NOT (pg_has_role(r.oid, 'usage') OR pg_has_role('pg_signal_backend', 'usage')))
   ORDER BY r.rolsuper DESC LIMIT 1;
  IF v_other.rolsuper THEN
    RAISE EXCEPTION 'server process % belongs to the superuser "%": only a superuser can end it',
      v_other.pid, v_other.rolname
      USING ERRCODE = '42501';
  ELSIF FOUND THEN
    RAISE EXCEPTION 'server process % belongs to "%": "%" may not end it',
      v_other.pid, v_other.rolname, current_user
      USING ERRCODE = '42501', DETAIL = format('%I', current_user),
            HINT = format('GRANT pg_signal_backend TO %I', current_user);
  END IF;
  IF NOT has_function_privilege('pg_terminate_backend(int, bigint)', 'execute') THEN
    RAISE EXCEPTION '"%" may not execute pg_terminate_backend', current_user
      USING ERRCODE = '42501';
  END IF;
  SELECT coalesce(array_agg(pid), '{}') INTO v_ended
    FROM fencedstore.transactions(p_resource) WHERE fencedstore.terminate(p_resource, pid, vxid);
  RETURN v_ended;
END $$;

-- terminate ends the session p_pid if its transaction p_vxid still holds the resource's advisory
-- lock. It returns true if it has sent the signal, false if that transaction is over, and NULL if
-- the calling role may not terminate the session.
CREATE FUNCTION fencedstore.terminate(p_resource text, p_pid int, p_vxid text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  -- Postgres can signal only a session, not a transaction, so the signal may hit the session's next
  -- transaction. Checking and signalling in one statement keeps that race as short as possible.
  RETURN (SELECT pg_terminate_backend(pid) FROM pg_locks
           WHERE pid = p_pid AND virtualtransaction = p_vxid AND locktype = 'advisory' AND granted
             AND classid = 1179538243
             AND objid = (hashtext(p_resource COLLATE "C") & 4294967295)::oid
           LIMIT 1) IS TRUE;
EXCEPTION WHEN insufficient_privilege THEN
  RETURN NULL;
END $$;

-- transactions lists the candidates for eviction: the other sessions that hold the resource's
-- advisory lock. vxid is the virtual transaction ID. guarded is true for a guard, which holds the
-- lock shared, and false for a claim.
CREATE FUNCTION fencedstore.transactions(p_resource text)
RETURNS TABLE (pid int, vxid text, guarded boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  WITH held AS MATERIALIZED (
    SELECT pid, virtualtransaction, mode, objsubid, classid::bigint << 32 | objid::bigint AS key
      FROM pg_locks
     WHERE locktype = 'advisory' AND granted AND pid <> pg_backend_pid()
       AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))
  SELECT pid, virtualtransaction, bool_and(mode = 'ShareLock')
    FROM held
   WHERE objsubid = 2
     AND key = 1179538243::bigint << 32 | (hashtext(p_resource COLLATE "C") & 4294967295)
   GROUP BY 1, 2
  -- The lock found above has only a 32-bit hash of the name, so the session may be working on
  -- another resource. guard() takes a second lock, on a 64-bit hash, only to identify its resource.
  -- List the session if it holds that lock too.
  HAVING CASE WHEN min(pid) IN (SELECT pid FROM held
                                 WHERE objsubid = 1
                                   AND key = hashtextextended(p_resource COLLATE "C", 1179538243))
              THEN true
              -- Some sessions hold only the 32-bit lock, such as a running claim or a guard_many of
              -- over 32 resources. List those only if no other resource has the same 32-bit hash,
              -- which takes a table scan to find out.
              ELSE NOT EXISTS (SELECT FROM fencedstore.fence
                                WHERE hashtext(resource) = hashtext(p_resource COLLATE "C")
                                  AND resource <> p_resource COLLATE "C") END
$$;

-- holders lists, for diagnostics, the other transactions that block a claim of the resource. That
-- includes the transactions of other resources with the same 32-bit hash. If a transaction has
-- claimed the resource and guarded it too, it appears twice.
--
-- For a prepared transaction, "pid" is NULL, and "prepared" is the name for ROLLBACK PREPARED.
-- "state" and "since" are NULL for a session that the schema's owner may not inspect.
CREATE FUNCTION fencedstore.holders(p_resource text)
RETURNS TABLE (pid int, state text, since timestamptz, application_name text, prepared text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
  SELECT l.pid, a.state, coalesce(a.xact_start, p.prepared), a.application_name, p.gid
    FROM pg_locks l LEFT JOIN pg_stat_activity a USING (pid)
    LEFT JOIN pg_locks x ON l.pid IS NULL AND x.pid IS NULL AND x.locktype = 'transactionid'
                        AND x.virtualtransaction = l.virtualtransaction
    LEFT JOIN pg_prepared_xacts p ON p.transaction = x.transactionid
   WHERE l.locktype = 'advisory' AND l.granted AND l.pid IS DISTINCT FROM pg_backend_pid()
     AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
     AND l.classid = 1179538243::oid AND l.objsubid = 2
     AND l.objid = (hashtext(p_resource COLLATE "C")::bigint & 4294967295)::oid
   ORDER BY 3
$$;

-- marks returns the state of each resource, in the order of p_resources, for "fenced status".
--   id          the newest claimed ID; if there is none, the ID that a claim must exceed
--   claimed_at  the time of that claim, or NULL
--   sessions    the transactions that block a claim, as fencedstore.holders lists them, or NULL
CREATE FUNCTION fencedstore.marks(p_resources text[])
RETURNS TABLE (id bigint, claimed_at timestamptz, sessions json)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN QUERY
  SELECT coalesce(f.fence_id, (SELECT fence_id FROM fencedstore.floor), 0), f.claimed_at,
         -- Each call of holders reads all of pg_locks, so call it only for locked resources.
         CASE WHEN (hashtext(r.name COLLATE "C")::bigint & 4294967295)::oid
                   IN (SELECT objid FROM pg_locks
                        WHERE locktype = 'advisory' AND classid = 1179538243::oid)
              THEN (SELECT json_agg(h) FROM fencedstore.holders(r.name) h) END
    FROM unnest(p_resources) WITH ORDINALITY r(name, n)
    LEFT JOIN fencedstore.fence f ON f.resource = r.name COLLATE "C"
   ORDER BY r.n;
END $$;

-- ================================================================================================
-- Protected tables
-- ================================================================================================

-- A protected table has triggers that refuse writes without a valid fence, from any client.
-- The functions of this section come in three groups:
--
--   for a table's owner  protect, protect_by, protect_by_except_inserts, unprotect
--   their helpers        install, take, guards, by_column
--   run by the triggers  enforce, enforce_values, shown, admits, refuse, warn

-- protect makes a table refuse writes unless a valid fence of p_resource guards the transaction.
-- That covers COPY, MERGE, TRUNCATE and the actions of foreign keys.
--
-- Call it again to change the options, and after adding a partition or a child table. Until then,
-- a TRUNCATE of that partition, and any write that names that child table, is not checked.
--
--   p_warn     accept unfenced writes, and only count them in fencedstore.warned
--   p_always   fire the statement triggers, but not the row triggers of partitions, even under
--              session_replication_role = replica; leave it off for a logical replication target
--   p_wait_ms  how long to wait for the lock of each table or partition
--
-- It raises 22023 for an empty or overlong resource name, and the errors of install().
CREATE FUNCTION fencedstore.protect(
  p_table regclass, p_resource text,
  p_warn boolean DEFAULT false, p_always boolean DEFAULT false, p_wait_ms bigint DEFAULT 5000
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF (octet_length(p_resource) BETWEEN 1 AND 2048) IS NOT TRUE THEN
    RAISE EXCEPTION 'the name of a resource has 1 to 2048 bytes'
      USING ERRCODE = 'invalid_parameter_value';
  END IF;
  PERFORM fencedstore.install(p_table,
    ARRAY['a_fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s'],
    'a_fence_row BEFORE INSERT OR UPDATE OR DELETE ON %s',
    format('fencedstore.enforce(%L, %L)',
           p_resource, CASE WHEN p_warn THEN 'warn' ELSE 'refuse' END),
    p_always, p_wait_ms);
END $$;

-- protect_by is like protect, but each row has its own resource: p_prefix followed by the row's
-- value in p_column, such as "tenant/42". NULL counts as the empty string. An UPDATE needs the
-- fences for both the old and the new value. A statement that changes no row needs no fence.
-- TRUNCATE is refused even with a valid fence.
--
-- It raises the errors of install(), and:
--   42703  if the column does not exist
--   42804  if the column is not text, varchar, an integer or a uuid
--   0A000  if the column is a virtual generated column
--   22023  if the prefix is NULL or too long
CREATE FUNCTION fencedstore.protect_by(
  p_table regclass, p_column name, p_prefix text,
  p_warn boolean DEFAULT false, p_always boolean DEFAULT false, p_wait_ms bigint DEFAULT 5000
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_type oid;
  v_generated "char";
  v_wait text := current_setting('lock_timeout');
  -- The role that will get EXECUTE on the trigger function: the table's owner, even if a superuser
  -- makes this call. The owner needs that right to add partitions, which get a copy of the trigger.
  v_owner name := (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = p_table);
  v_call text;
  v_moves text;
  v regclass;
BEGIN
  SELECT atttypid, attgenerated INTO v_type, v_generated FROM pg_attribute
   WHERE attrelid = p_table AND attname = p_column AND attnum > 0 AND NOT attisdropped;
  IF v_type IS NULL THEN
    RAISE EXCEPTION 'column "%" of % does not exist', p_column, p_table
      USING ERRCODE = 'undefined_column';
  -- The value becomes part of a resource name, so its text must be the same in every session. That
  -- rules out types such as date, whose text depends on the setting DateStyle.
  ELSIF v_type NOT IN ('text'::regtype, 'varchar'::regtype,
                       'int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'uuid'::regtype) THEN
    RAISE EXCEPTION 'column "%" of % has the type %: a resource is named by text, an integer or a uuid',
      p_column, p_table, format_type(v_type, NULL)
      USING ERRCODE = 'datatype_mismatch';
  ELSIF v_generated = 'v' THEN
    RAISE EXCEPTION 'column "%" of % is generated and not stored: triggers do not see it',
      p_column, p_table
      USING ERRCODE = 'feature_not_supported';
  ELSIF (octet_length(p_prefix) <= 2048) IS NOT TRUE THEN
    RAISE EXCEPTION 'the prefix has at most 2048 bytes' USING ERRCODE = 'invalid_parameter_value';
  END IF;
  -- by_column takes a lock, and so can wait for a concurrent protect_by. Limit that wait.
  PERFORM fencedstore.cap('lock_timeout', p_wait_ms);
  v_call := format('%s(%L, %L)', fencedstore.by_column(p_column, v_owner),
                   p_prefix, CASE WHEN p_warn THEN 'warn' ELSE 'refuse' END);
  PERFORM set_config('lock_timeout', v_wait, true);
  -- An earlier call, for another column, may have created the BEFORE trigger zz_fence_move. If
  -- p_column is generated, that trigger would see no value in it. So drop our triggers, and let
  -- install() recreate the ones that are needed.
  IF v_generated <> '' AND EXISTS (SELECT FROM fencedstore.guards(p_table)
                                    WHERE table_name = p_table
                                      AND trigger_name = 'zz_fence_move') THEN
    PERFORM fencedstore.unprotect(p_table, p_wait_ms);
  END IF;
  -- Unlike those of protect, these triggers fire after the statement, because only then are its
  -- rows known.
  PERFORM fencedstore.install(p_table,
    ARRAY['a_fence_insert AFTER INSERT ON %s REFERENCING NEW TABLE AS new_rows',
          'a_fence_update AFTER UPDATE ON %s REFERENCING OLD TABLE AS old_rows NEW TABLE AS new_rows',
          'a_fence_delete AFTER DELETE ON %s REFERENCING OLD TABLE AS old_rows',
          'a_fence_truncate BEFORE TRUNCATE ON %s'],
    'a_fence_row AFTER INSERT OR UPDATE OR DELETE ON %s',
    v_call, p_always, p_wait_ms);
  -- Statement triggers miss a row that MERGE moves to another partition, so a row trigger must
  -- check such rows. A generated column has no value yet in a BEFORE trigger. So if p_column is
  -- generated, enable the AFTER row trigger on each partition.
  IF v_generated <> '' THEN
    FOR v IN SELECT table_name FROM fencedstore.guards(p_table)
              WHERE is_clone AND trigger_name = 'a_fence_row' LOOP
      EXECUTE format('ALTER TABLE ONLY %s ENABLE TRIGGER a_fence_row', v);
    END LOOP;
    RETURN;
  END IF;
  -- Statement triggers miss a row that MERGE moves to another partition, so a row trigger must
  -- check such rows. Build its WHEN condition, which is true if a partition key may have changed.
  SELECT string_agg(DISTINCT CASE
           -- If the partition key is an expression, or has a custom equality operator, we cannot
           -- tell whether it has changed. So check every updated row.
           WHEN a.attname IS NULL THEN 'true'
           WHEN NOT (o.opcdefault AND o.opcnamespace = 'pg_catalog'::regnamespace) THEN 'true'
           -- Compare text byte by byte, because its collation may treat different values as equal.
           WHEN a.attcollation <> 0
             THEN format('OLD.%1$I COLLATE "C" IS DISTINCT FROM NEW.%1$I COLLATE "C"', a.attname)
           ELSE format('OLD.%1$I IS DISTINCT FROM NEW.%1$I', a.attname) END, ' OR ') INTO v_moves
    FROM pg_partition_tree(p_table) p JOIN pg_partitioned_table k ON k.partrelid = p.relid
   CROSS JOIN unnest(k.partattrs::int2[], k.partclass::oid[]) n(attnum, opclass)
    JOIN pg_opclass o ON o.oid = n.opclass
    LEFT JOIN LATERAL (SELECT attname, attcollation FROM pg_attribute
                        WHERE attrelid = k.partrelid AND attnum = n.attnum
                          AND n.attnum > 0) a ON true;
  -- Triggers fire in the order of their names. The prefix "zz" puts this trigger after the user's
  -- BEFORE triggers, which may still change the row.
  IF v_moves IS NOT NULL THEN
    EXECUTE format(
      'CREATE OR REPLACE TRIGGER zz_fence_move BEFORE UPDATE ON %s FOR EACH ROW WHEN (%s) EXECUTE FUNCTION %s',
      p_table, v_moves, v_call);
  END IF;
END $$;

-- protect_by_except_inserts is like protect_by, but an INSERT needs no fence. Rows that an upsert
-- or a MERGE updates or deletes still need one. A later call of protect_by ends the exemption.
--
-- An overload of protect_by would have made users' existing GRANTs on that name ambiguous.
CREATE FUNCTION fencedstore.protect_by_except_inserts(
  p_table regclass, p_column name, p_prefix text,
  p_warn boolean DEFAULT false, p_always boolean DEFAULT false, p_wait_ms bigint DEFAULT 5000
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_call text;
  v_disabled regclass[];
  v regclass;
BEGIN
  PERFORM fencedstore.protect_by(p_table, p_column, p_prefix, p_warn, p_always, p_wait_ms);
  SELECT format('%s(%L, %L)', tgfoid::regproc,
                p_prefix, CASE WHEN p_warn THEN 'warn' ELSE 'refuse' END) INTO STRICT v_call
    FROM pg_trigger WHERE tgrelid = p_table AND tgname = 'a_fence_insert';
  -- Replace the INSERT trigger with one that never fires. DROP TRIGGER would need a stronger table
  -- lock than protect_by has taken, and that lock upgrade could deadlock.
  FOR v IN SELECT table_name FROM fencedstore.guards(p_table)
            WHERE trigger_name = 'a_fence_insert' LOOP
    EXECUTE format(
      'CREATE OR REPLACE TRIGGER a_fence_insert AFTER INSERT ON %s FOR EACH STATEMENT WHEN (false) EXECUTE FUNCTION %s',
      v, v_call);
  END LOOP;
  IF NOT EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relkind = 'p') THEN
    RETURN;
  END IF;
  -- Replacing a partitioned table's row trigger enables it on all partitions. So note the
  -- partitions on which it is disabled now, and disable it there again afterwards.
  v_disabled := ARRAY(SELECT table_name FROM fencedstore.guards(p_table)
                        JOIN pg_trigger ON tgrelid = table_name AND tgname = trigger_name
                       WHERE trigger_name = 'a_fence_row' AND tgenabled = 'D');
  EXECUTE format(
    'CREATE OR REPLACE TRIGGER a_fence_row AFTER UPDATE OR DELETE ON %s FOR EACH ROW EXECUTE FUNCTION %s',
    p_table, v_call);
  FOREACH v IN ARRAY v_disabled LOOP
    EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER a_fence_row', v);
  END LOOP;
END $$;

-- unprotect drops the triggers that protect() or protect_by() has created, from a table and from
-- its partitions and child tables. It locks the table with take(), and raises that function's
-- errors.
CREATE FUNCTION fencedstore.unprotect(p_table regclass, p_wait_ms bigint DEFAULT 5000) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v record;
BEGIN
  PERFORM fencedstore.take(p_table, 'ACCESS EXCLUSIVE', p_wait_ms);
  FOR v IN SELECT * FROM fencedstore.guards(p_table) WHERE NOT is_clone LOOP
    EXECUTE format('DROP TRIGGER %I ON %s', v.trigger_name, v.table_name);
  END LOOP;
END $$;

-- install creates the triggers for protect and protect_by, on a table and on its partitions and
-- child tables.
--
--   p_statement  the statement triggers, each as "NAME BEFORE ... ON %s", where %s is the table
--   p_row        the row trigger in the same form, which only a partitioned table gets
--   p_call       the call of the trigger function, with its arguments
--
-- It raises the errors of take(). It raises 55000 if p_table has a parent table, or if one of its
-- descendants also inherits from an unrelated table.
CREATE FUNCTION fencedstore.install(
  p_table regclass, p_statement text[], p_row text, p_call text, p_always boolean, p_wait_ms bigint
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_names text[] := ARRAY(SELECT split_part(spec, ' ', 1) FROM unnest(p_statement) spec);
  v record;
BEGIN
  -- Lock the table. If the caller is switching between protect and protect_by, also drop the old
  -- triggers, which needs an ACCESS EXCLUSIVE lock. The loop looks for old triggers twice:
  --   1. Before locking, to take the strong lock at once. Upgrading a lock later could deadlock.
  --   2. After locking, because a concurrent call may have created triggers meanwhile.
  FOR v_look IN 1..2 LOOP
    IF EXISTS (SELECT FROM fencedstore.guards(p_table)
                WHERE NOT is_clone AND trigger_name <> ALL (v_names)
                  AND NOT (table_name = p_table
                           AND trigger_name IN ('a_fence_row', 'zz_fence_move'))) THEN
      PERFORM fencedstore.unprotect(p_table, p_wait_ms);
    ELSIF v_look = 1 THEN
      PERFORM fencedstore.take(p_table, 'SHARE ROW EXCLUSIVE', p_wait_ms);
    END IF;
  END LOOP;
  -- A statement fires only the statement triggers of the table that it names. A write through an
  -- unprotected parent table would therefore bypass the protection, so refuse such a hierarchy.
  WITH RECURSIVE below(relid) AS (
    SELECT p_table::oid
    UNION SELECT i.inhrelid FROM pg_inherits i JOIN below ON i.inhparent = below.relid)
  SELECT i.inhrelid::regclass AS heir, i.inhparent::regclass AS parent INTO v
    FROM below JOIN pg_inherits i ON i.inhrelid = below.relid
   WHERE i.inhparent NOT IN (SELECT relid FROM below) ORDER BY i.inhparent LIMIT 1;
  IF FOUND THEN
    RAISE EXCEPTION 'what goes through % changes % and meets no trigger of it', v.parent, v.heir
      USING ERRCODE = 'object_not_in_prerequisite_state',
            HINT = format('Protect %s, or the table above it, as a whole.', v.parent);
  END IF;
  FOR v IN WITH RECURSIVE below(relid) AS (
             SELECT p_table::oid
             UNION SELECT i.inhrelid FROM pg_inherits i JOIN below ON i.inhparent = below.relid)
           SELECT relid::regclass AS table_name, spec
             FROM below CROSS JOIN unnest(p_statement) spec LOOP
    EXECUTE format('CREATE OR REPLACE TRIGGER ' || v.spec, v.table_name)
      || ' FOR EACH STATEMENT EXECUTE FUNCTION ' || p_call;
    IF p_always THEN
      EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER %s',
                     v.table_name, split_part(v.spec, ' ', 1));
    END IF;
  END LOOP;
  -- Postgres clones only row triggers to future partitions, so a partitioned table needs a row
  -- trigger too. Disable its clones on today's partitions, which have the much cheaper statement
  -- triggers.
  IF EXISTS (SELECT FROM pg_class WHERE oid = p_table AND relkind = 'p') THEN
    EXECUTE format('CREATE OR REPLACE TRIGGER ' || p_row, p_table)
      || ' FOR EACH ROW EXECUTE FUNCTION ' || p_call;
    FOR v IN SELECT g.table_name, g.trigger_name
               FROM fencedstore.guards(p_table) g JOIN pg_class ON oid = g.table_name
              WHERE g.is_clone AND g.trigger_name <> 'zz_fence_move' AND relkind <> 'p' LOOP
      EXECUTE format('ALTER TABLE ONLY %s DISABLE TRIGGER %I', v.table_name, v.trigger_name);
    END LOOP;
  END IF;
  -- Warn about each role with the TRIGGER privilege, which GRANT ALL includes. Such a role can
  -- remove the protection with CREATE OR REPLACE TRIGGER.
  FOR v IN SELECT DISTINCT g.table_name,
                  CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END AS role
             FROM fencedstore.guards(p_table) g JOIN pg_class c ON c.oid = g.table_name,
                  aclexplode(c.relacl) a
            WHERE a.privilege_type = 'TRIGGER' AND a.grantee <> c.relowner LOOP
    RAISE WARNING '% may replace the triggers that protect %', v.role, v.table_name
      USING HINT = format('REVOKE TRIGGER ON %s FROM %s;', v.table_name, v.role);
  END LOOP;
END $$;

-- take locks a table with its partitions and child tables, in the mode p_mode. The lock prevents
-- new partitions while the caller changes the triggers.
--
-- It raises:
--   55P03  if the wait for one table exceeds p_wait_ms, or a shorter lock_timeout
--   ZF005  above READ COMMITTED, where the snapshot would miss changes made during the wait
--   55000  for a partition of a protected table
--   42809  if p_table is not a table, or is one of fenced's own
CREATE FUNCTION fencedstore.take(p_table regclass, p_mode text, p_wait_ms bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_wait text := current_setting('lock_timeout');
BEGIN
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'protecting a table needs READ COMMITTED' USING ERRCODE = 'ZF005';
  ELSIF EXISTS (SELECT FROM fencedstore.guards(p_table)
                 WHERE table_name = p_table AND is_clone) THEN
    RAISE EXCEPTION '% is a partition of a table that is protected as a whole', p_table
      USING ERRCODE = 'object_not_in_prerequisite_state';
  ELSIF NOT EXISTS (SELECT FROM pg_class
                     WHERE oid = p_table AND relkind IN ('r', 'p')
                       AND relnamespace <> 'fencedstore'::regnamespace) THEN
    RAISE EXCEPTION '% is not a table that can be protected', p_table
      USING ERRCODE = 'wrong_object_type';
  END IF;
  -- Force a flush at commit, so that a crash cannot undo the caller's change to the triggers.
  IF current_setting('synchronous_commit') = 'off' THEN
    PERFORM set_config('synchronous_commit', 'local', true);
  END IF;
  PERFORM fencedstore.cap('lock_timeout', p_wait_ms);
  EXECUTE format('LOCK TABLE %s IN %s MODE', p_table, p_mode);
  PERFORM set_config('lock_timeout', v_wait, true);
END $$;

-- guards lists the triggers that protect or protect_by has created on a table, and on its
-- partitions and child tables. is_clone is true if Postgres has copied the trigger from a
-- partitioned parent.
CREATE FUNCTION fencedstore.guards(p_table regclass)
RETURNS TABLE (table_name regclass, trigger_name name, is_clone boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
  WITH RECURSIVE below(relid) AS (
    SELECT p_table::oid
    UNION SELECT i.inhrelid FROM pg_inherits i JOIN below ON i.inhparent = below.relid)
  SELECT t.tgrelid::regclass, t.tgname, t.tgparentid <> 0
    FROM below JOIN pg_trigger t ON t.tgrelid = below.relid
   WHERE t.tgfoid IN (SELECT oid FROM pg_proc
                       WHERE pronamespace = 'fencedstore'::regnamespace
                         AND (proname = 'enforce' OR proname ~ '^rows_byh?_')
                         AND prorettype = 'trigger'::regtype)
$$;

-- by_column generates the trigger function for protect_by, grants EXECUTE on it to p_role, and
-- returns its name: rows_by_<column>, or rows_byh_<hash> for a long column name. An existing
-- function is replaced, so that the table gets this release's version.
--
-- Each column name needs its own function, because a query cannot take a column as a parameter.
-- Dynamic SQL would make the trigger about four times as slow.
CREATE FUNCTION fencedstore.by_column(p_column name, p_role name) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_function text := format('fencedstore.%I',
    CASE WHEN octet_length(p_column) <= 50 THEN 'rows_by_' || p_column
    ELSE 'rows_byh_' || left(encode(sha256(convert_to(p_column, 'UTF8')), 'hex'), 40) END);
BEGIN
  -- This table lock serves as a mutex between calls of by_column. Its mode blocks no read or write.
  LOCK TABLE fencedstore.warned IN SHARE UPDATE EXCLUSIVE MODE;
  -- The generated function passes the column's values in the changed rows to enforce_values().
  --
  -- Because the generated function is SECURITY DEFINER, it must never run a user's code:
  --   - It accepts only built-in column types, because a custom type has custom operators.
  --   - It converts values with concat(), which never runs a user-defined cast. The type check
  --     alone is not enough, because an old snapshot can miss an ALTER COLUMN TYPE.
  --   - It selects "col", not "new_rows.col". If the column is missing, Postgres reads the latter
  --     as the function call col(new_rows), which could run a user's code.
  --   - It writes pg_catalog.pg_attribute, because a user's trigger could name its transition
  --     table pg_attribute.
  EXECUTE format(
    'CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, fencedstore, pg_temp AS %L',
    v_function, format($f$
#variable_conflict use_column
DECLARE
  v_values text[];
BEGIN
  IF (SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = TG_RELID AND attname = %2$L)
       NOT IN ('text'::regtype, 'varchar'::regtype, 'int2'::regtype, 'int4'::regtype, 'int8'::regtype, 'uuid'::regtype) THEN
    RAISE EXCEPTION 'a resource is named by text, an integer or a uuid' USING ERRCODE = 'datatype_mismatch';
  ELSIF TG_LEVEL = 'ROW' THEN
    v_values := CASE TG_OP WHEN 'INSERT' THEN ARRAY[pg_catalog.concat(NEW.%1$I)] WHEN 'DELETE' THEN ARRAY[pg_catalog.concat(OLD.%1$I)]
                           ELSE ARRAY[pg_catalog.concat(NEW.%1$I), pg_catalog.concat(OLD.%1$I)] END;
  ELSIF TG_OP = 'INSERT' THEN
    v_values := ARRAY(SELECT DISTINCT pg_catalog.concat(%1$I) COLLATE "C" FROM new_rows);
  ELSIF TG_OP = 'DELETE' THEN
    v_values := ARRAY(SELECT DISTINCT pg_catalog.concat(%1$I) COLLATE "C" FROM old_rows);
  ELSIF TG_OP = 'UPDATE' THEN
    v_values := ARRAY(SELECT pg_catalog.concat(%1$I) COLLATE "C" FROM new_rows UNION SELECT pg_catalog.concat(%1$I) COLLATE "C" FROM old_rows);
  ELSE -- the rows of a TRUNCATE are not known
    v_values := ARRAY[NULL];
  END IF;
  PERFORM fencedstore.enforce_values(TG_RELID::regclass, TG_OP, TG_ARGV[0], TG_ARGV[1], v_values);
  RETURN NEW;
END $f$, p_column, p_column::text));
  EXECUTE format('REVOKE ALL ON FUNCTION %s() FROM PUBLIC', v_function);
  IF NOT has_function_privilege(p_role, v_function || '()', 'EXECUTE') THEN
    EXECUTE format('GRANT EXECUTE ON FUNCTION %s() TO %I', v_function, p_role);
  END IF;
  RETURN v_function;
END $$;

-- These two empty views prevent a privilege escalation. The SECURITY DEFINER trigger functions of
-- protect_by() read the transition tables new_rows and old_rows. An attacker could create a trigger
-- without transition tables, plus a temporary view named new_rows that calls the attacker's code.
-- These views come first in the search_path, so the functions never find the attacker's view.
CREATE VIEW fencedstore.new_rows AS SELECT WHERE false;
CREATE VIEW fencedstore.old_rows AS SELECT WHERE false;

-- enforce is the trigger function that protect installs. It checks that the writing transaction has
-- a valid fence. Its arguments are the resource, and the mode: 'refuse' or 'warn'.
CREATE FUNCTION fencedstore.enforce() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_shown text := fencedstore.shown(TG_ARGV[0]);
BEGIN
  IF fencedstore.admits(TG_ARGV[0], v_shown) THEN
  ELSIF TG_ARGV[1] = 'warn' THEN
    PERFORM fencedstore.warn(TG_RELID::regclass, TG_OP, TG_ARGV[0], v_shown);
  ELSE
    PERFORM fencedstore.refuse(TG_RELID::regclass, TG_OP, TG_ARGV[0], v_shown);
  END IF;
  IF TG_LEVEL = 'ROW' AND TG_OP = 'DELETE' THEN
    RETURN OLD;
  END IF;
  RETURN NEW;
END $$;

-- enforce_values does the check for the triggers of protect_by. For each value in p_values, the
-- transaction needs a valid fence for the resource p_prefix || value. If one is missing, it raises
-- an error, or only records a warning if p_mode is 'warn'.
--
-- A NULL value stands for a TRUNCATE, whose rows are unknown, and never passes the check.
CREATE FUNCTION fencedstore.enforce_values(
  p_table regclass, p_operation text, p_prefix text, p_mode text, p_values text[]
) RETURNS void
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_value text;
  v_resource text;
  v_shown text;
BEGIN
  FOREACH v_value IN ARRAY p_values LOOP
    v_resource := p_prefix || coalesce(replace(v_value, E'\\', E'\\\\'), '*');
    v_shown := CASE WHEN v_value IS NOT NULL THEN fencedstore.shown(v_resource) END;
    IF fencedstore.admits(v_resource, v_shown) THEN
    ELSIF p_mode = 'warn' THEN
      PERFORM fencedstore.warn(p_table, p_operation, v_resource, v_shown);
    ELSIF v_value IS NULL THEN
      RAISE EXCEPTION '% on % is refused: its rows are fenced by "%", one by one',
        p_operation, p_table, v_resource
        USING ERRCODE = 'ZF004', DETAIL = v_resource,
          HINT = 'Delete them under their fences, or call fencedstore.unprotect first, in the same transaction.';
    ELSE
      PERFORM fencedstore.refuse(p_table, p_operation, v_resource, v_shown);
    END IF;
  END LOOP;
END $$;

-- shown returns the transaction's fence for a resource, as "ID:SECRET_IN_HEX". It reads the setting
-- fencedstore.shown, where guard() stores that fence. It returns NULL if the entry is missing or
-- malformed.
CREATE FUNCTION fencedstore.shown(p_resource text) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v text := split_part(split_part(current_setting('fencedstore.shown', true),
    E'\n=' || replace(p_resource, E'\n', E'\n ') || E'\n:', 2), ';', 1);
BEGIN
  RETURN CASE WHEN v ~ '^[0-9]{1,19}:([0-9a-f][0-9a-f])+$' THEN v END;
END $$;

-- admits reports whether the fence p_shown ("ID:SECRET_IN_HEX") is the resource's newest claim.
-- Like guard(), it blocks newer claims until the transaction ends.
--
-- A newer fence that is still unclaimed is refused too. Claiming it here would be too late, because
-- the writing statement's snapshot may lack the previous holder's last writes.
CREATE FUNCTION fencedstore.admits(p_resource text, p_shown text) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF p_shown IS NULL THEN
    RETURN false;
  END IF;
  IF pg_advisory_xact_lock_shared(1179538243, hashtext(p_resource COLLATE "C")) IS NULL THEN END IF;
  IF current_setting('transaction_isolation') = 'read committed' THEN
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id::text = split_part(p_shown, ':', 1)
        AND holder = sha256(decode(split_part(p_shown, ':', 2), 'hex'));
  ELSE
    PERFORM FROM fencedstore.fence
      WHERE resource = p_resource COLLATE "C" AND fence_id::text = split_part(p_shown, ':', 1)
        AND holder = sha256(decode(split_part(p_shown, ':', 2), 'hex')) FOR SHARE;
  END IF;
  RETURN FOUND;
END $$;

-- refuse raises the error for a write that a protected table does not accept. p_shown is the
-- transaction's fence, or NULL. The function never returns.
--   ZF001  The fence is stale.
--   ZF002  Another holder has claimed the same ID.
--   ZF003  The fence was never claimed here.
--   ZF004  The transaction has no fence for the resource, which DETAIL names.
CREATE FUNCTION fencedstore.refuse(
  p_table regclass, p_operation text, p_resource text, p_shown text
) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF split_part(p_shown, ':', 1)::numeric <= 9223372036854775807 THEN
    PERFORM fencedstore.reject(p_resource, split_part(p_shown, ':', 1)::bigint,
                               sha256(decode(split_part(p_shown, ':', 2), 'hex')));
  END IF;
  RAISE EXCEPTION '% on % is refused: it is fenced by "%", and this transaction shows no fence for that',
    p_operation, p_table, p_resource
    USING ERRCODE = 'ZF004', DETAIL = p_resource,
      HINT = 'Call fencedstore.enter with the text of the fence first, in the same transaction, or fencedstore.guard. '
             'Under fenced run that text is in FENCED_FENCE; poolers drop PGOPTIONS, so pass --no-pgoptions there.';
END $$;

-- warn records an unfenced write in fencedstore.warned, and lets the write proceed. It stores the
-- SQLSTATE that refuse() would have raised. A transaction is counted once for each combination of
-- table, operation and resource.
CREATE FUNCTION fencedstore.warn(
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

-- ================================================================================================
-- Row mode
-- ================================================================================================

-- fence_rows prepares a table for row mode, in which each row stores the newest fence that has
-- written it (see sql.md#row-mode). It adds a constraint, triggers and three columns:
--   fence_id       the ID of that fence, or 0 for none, as in all existing rows
--   fence_holder   the SHA-256 of its holder's secret
--   fence_deleted  a soft-delete flag, because a DELETE would lose the row's fence
-- It scans no rows. After adding a partition, call fence_rows again, so that the partition gets
-- the trigger that refuses TRUNCATE.
--
-- It raises the errors of take(), and:
--   55000  if the table has child tables by inheritance, whose rows its triggers would not cover
--   42804  if one of the columns already exists with another type or nullability
CREATE FUNCTION fencedstore.fence_rows(p_table regclass, p_wait_ms bigint DEFAULT 5000) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
  v_wrong text;
  v_all text;
  v regclass;
BEGIN
  PERFORM fencedstore.take(p_table, 'ACCESS EXCLUSIVE', p_wait_ms);
  SELECT i.inhrelid::regclass INTO v FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhparent
   WHERE c.oid = p_table AND c.relkind <> 'p' ORDER BY i.inhrelid LIMIT 1;
  IF FOUND THEN
    RAISE EXCEPTION '% inherits from %, whose triggers do not hold for its rows', v, p_table
      USING ERRCODE = 'object_not_in_prerequisite_state',
            HINT = 'Use partitions, or fence the rows of tables without heirs.';
  END IF;
  EXECUTE format('ALTER TABLE %s ADD COLUMN IF NOT EXISTS fence_id bigint NOT NULL DEFAULT 0,'
    ' ADD COLUMN IF NOT EXISTS fence_holder bytea, ADD COLUMN IF NOT EXISTS fence_deleted boolean NOT NULL DEFAULT false',
    p_table);
  SELECT string_agg(name || ' is not ' || kind || CASE WHEN required THEN ' NOT NULL' ELSE '' END,
                    ', ') INTO v_wrong
    FROM (VALUES ('fence_id', 'bigint', true),
                 ('fence_holder', 'bytea', false),
                 ('fence_deleted', 'boolean', true)) c(name, kind, required)
    JOIN pg_attribute ON attrelid = p_table AND attname = name
   WHERE atttypid <> kind::regtype OR attnotnull <> required;
  IF v_wrong IS NOT NULL THEN
    RAISE EXCEPTION 'columns of %: %', p_table, v_wrong USING ERRCODE = 'datatype_mismatch';
  END IF;
  IF NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = p_table AND conname = 'fence_mark') THEN
    EXECUTE format('ALTER TABLE %s ADD CONSTRAINT fence_mark'
      ' CHECK (fence_id >= 0 AND (fence_id = 0) = (fence_holder IS NULL) AND octet_length(fence_holder) = 32) NOT VALID',
      p_table);
  END IF;
  -- A partitioned table's triggers get the suffix "_all". Postgres clones them to each partition,
  -- where the plain names may be taken if that partition was prepared separately.
  SELECT CASE relkind WHEN 'p' THEN '_all' ELSE '' END INTO v_all FROM pg_class WHERE oid = p_table;
  EXECUTE format('CREATE OR REPLACE TRIGGER a_fence_mark%s BEFORE UPDATE ON %s FOR EACH ROW'
    ' WHEN (NEW.fence_id < OLD.fence_id OR NEW.fence_id = OLD.fence_id AND NEW.fence_holder IS DISTINCT FROM OLD.fence_holder)'
    ' EXECUTE FUNCTION fencedstore.fence_row()', v_all, p_table);
  EXECUTE format('CREATE OR REPLACE TRIGGER a_fence_keep%s BEFORE DELETE ON %s FOR EACH ROW'
    ' EXECUTE FUNCTION fencedstore.fence_row()', v_all, p_table);
  FOR v IN SELECT p_table UNION SELECT relid FROM pg_partition_tree(p_table) LOOP
    EXECUTE format(
      'CREATE OR REPLACE TRIGGER a_fence_truncate_rows BEFORE TRUNCATE ON %s FOR EACH STATEMENT'
      ' EXECUTE FUNCTION fencedstore.fence_row()', v);
  END LOOP;
END $$;

-- fence_row is the trigger function of row mode. It refuses a write that would lower a row's
-- fence_id, or delete the row. It runs with the writer's rights. The UPDATE trigger's WHEN clause
-- calls it only for an update that must be refused.
--
-- It raises:
--   ZF001  for an UPDATE that lowers fence_id
--   ZF002  for an UPDATE that keeps fence_id, but changes fence_holder
--   23001  for a DELETE or TRUNCATE, unless the setting fencedstore.purge is on
CREATE FUNCTION fencedstore.fence_row() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF TG_OP = 'UPDATE' AND NEW.fence_id < OLD.fence_id THEN
    RAISE EXCEPTION 'fence % is stale: the row of % has %',
      NEW.fence_id, TG_RELID::regclass, OLD.fence_id
      USING ERRCODE = 'ZF001', DETAIL = OLD.fence_id::text;
  ELSIF TG_OP = 'UPDATE' THEN
    RAISE EXCEPTION 'fence % was used for the row of % by another holder',
      NEW.fence_id, TG_RELID::regclass
      USING ERRCODE = 'ZF002', DETAIL = OLD.fence_id::text;
  ELSIF current_setting('fencedstore.purge', true) = 'on' THEN
    RETURN OLD;
  END IF;
  RAISE EXCEPTION '% of %: rows keep their fences, set fence_deleted instead',
    TG_OP, TG_RELID::regclass
    USING ERRCODE = 'restrict_violation',
          HINT = 'Where nobody can be at work on them any more: SET LOCAL fencedstore.purge = on.';
END $$;

-- row_guard goes into the WHERE clause of a write. It returns true if the writer's fence (p_fence,
-- p_hash) equals the row's (p_mark, p_mark_hash), or is newer. Otherwise it raises:
--   ZF001  if the writer's fence is older
--   ZF002  if another holder has used the same ID
--   ZF004  if either ID is NULL
--
-- It never returns false: zero affected rows would look like a missing row, and would not abort
-- the rest of a batch.
CREATE FUNCTION fencedstore.row_guard(
  p_mark bigint, p_mark_hash bytea, p_fence bigint, p_hash bytea
) RETURNS boolean
-- The high COST makes the planner first evaluate the conditions that read only this table. A join
-- or a subquery may be evaluated later, so the function can fail for a row that they would exclude.
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE COST 10000 SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF p_fence > p_mark OR (p_fence = p_mark AND p_hash = p_mark_hash) THEN
    RETURN true;
  ELSIF p_fence < p_mark THEN
    RAISE EXCEPTION 'fence % is stale: the row has %', p_fence, p_mark
      USING ERRCODE = 'ZF001', DETAIL = p_mark::text;
  ELSIF p_fence = p_mark THEN
    RAISE EXCEPTION 'fence % was used for the row by another holder', p_fence
      USING ERRCODE = 'ZF002', DETAIL = p_mark::text;
  END IF;
  RAISE EXCEPTION 'the row or the statement has no fence' USING ERRCODE = 'ZF004', DETAIL = '';
END $$;

-- ================================================================================================
-- Once
-- ================================================================================================

-- once() records an idempotency key in the caller's transaction. It returns true if the key is new,
-- and false if it is already recorded. Call it before the work. Otherwise a rollback to a savepoint
-- could undo the key but keep the work, and a retry would repeat the work.
--
-- If another open transaction has recorded the key, the call waits for that transaction to end.
-- p_left_ms limits how long the caller's own transaction may be idle. NULL sets no limit.
--
-- It raises:
--   55P03  if the wait exceeds p_wait_ms, or a timeout of the session
--   40001  above READ COMMITTED, if the key was committed after the transaction's snapshot
CREATE FUNCTION fencedstore.once(
  p_key text, p_wait_ms bigint DEFAULT NULL, p_left_ms bigint DEFAULT NULL
) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_first boolean;
  v_lock_timeout text := current_setting('lock_timeout');
BEGIN
  IF p_left_ms IS NOT NULL THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  END IF;
  -- Call cap() even without p_wait_ms, because it also keeps lock_timeout below statement_timeout.
  PERFORM fencedstore.cap('lock_timeout', coalesce(p_wait_ms, 2147483647));
  INSERT INTO fencedstore.once (key, done_at) VALUES (p_key, clock_timestamp())
    ON CONFLICT DO NOTHING;
  v_first := FOUND;
  IF NOT v_first THEN
    -- The existing key may not have reached a synchronous standby yet. Locking its row writes WAL,
    -- so our commit waits for the standby before the caller reports the job as done.
    PERFORM FROM fencedstore.once WHERE key = p_key COLLATE "C" FOR KEY SHARE;
  END IF;
  PERFORM set_config('lock_timeout', v_lock_timeout, true); -- restores the caller's timeout
  RETURN v_first;
END $$;

-- ================================================================================================
-- Housekeeping
-- ================================================================================================

-- forget_once deletes up to p_max idempotency keys from before p_before, oldest first, and returns
-- how many it has deleted. The job of a deleted key can run again. It raises 22023 if an argument
-- is NULL, or if p_max is not positive.
CREATE FUNCTION fencedstore.forget_once(p_before timestamptz, p_max int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_count bigint;
BEGIN
  IF p_before IS NULL OR p_max IS NULL OR p_max <= 0 THEN
    RAISE EXCEPTION 'fencedstore.forget_once needs a time and a positive number'
      USING ERRCODE = '22023';
  END IF;
  WITH old AS (
    SELECT key FROM fencedstore.once WHERE done_at < p_before
     ORDER BY done_at LIMIT p_max FOR UPDATE SKIP LOCKED
  )
  DELETE FROM fencedstore.once o USING old WHERE o.key = old.key;
  GET DIAGNOSTICS v_count = ROW_COUNT;
  RETURN v_count;
END $$;

-- forget() deletes up to p_max rows of fencedstore.fence that were claimed before p_before, and
-- returns their number. It skips resources with an open guarded transaction. It lifts
-- fencedstore.floor to the highest deleted ID, so that the deleted fences remain stale. The test
-- locks of "fenced rehearse" are deleted without lifting the floor.
--
-- It raises:
--   22023  if p_before is less than an hour ago, or p_max is not between 1 and 1,000
--   ZF005  if the isolation level is not READ COMMITTED
--   ZF006  if an ID is 2^62 - 1 or more
--   ZF006  if p_one_counter is false or NULL, and an ID is not a past time in Unix microseconds
--
-- Pass true for p_one_counter if a single counter numbers all resources.
CREATE FUNCTION fencedstore.forget(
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

-- is_scratch reports whether p_resource names a test lock of the command "fenced rehearse". Such a
-- lock guards no data, so its row in fencedstore.fence is safe to delete.
CREATE FUNCTION fencedstore.is_scratch(p_resource text) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
  SELECT p_resource COLLATE "C" ~ '^rehearsal-[0-9a-f]{16}(/(canary|job|[0-9]+))?$'
$$;

-- forget_scratch cleans up after the self-test "fenced rehearse". It deletes the rows of that
-- command's temporary locks among p_resources, and returns how many it has deleted. It raises 42501
-- unless the caller may execute claim.
CREATE FUNCTION fencedstore.forget_scratch(p_resources text[]) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
  v_count bigint;
BEGIN
  -- This function is meant for every role that may claim, now or in the future. No GRANT can
  -- express that, so PUBLIC may execute the function, and it checks its caller here.
  IF NOT has_function_privilege(
    v_caller, 'fencedstore.claim(text, bigint, bytea, bigint)', 'execute'
  ) THEN
    RAISE EXCEPTION '"%" may not execute fencedstore.claim', v_caller USING ERRCODE = '42501';
  END IF;
  DELETE FROM fencedstore.fence
   WHERE resource = ANY (p_resources COLLATE "C") AND fencedstore.is_scratch(resource);
  GET DIAGNOSTICS v_count = ROW_COUNT;
  RETURN v_count;
END $$;

-- raise() makes every fence below p_fence stale. It lifts all lower stored IDs to p_fence, and
-- returns their number. Call it after restoring a backup, whose outdated IDs would let old holders
-- write again. If p_fence is NULL, the function derives it from the current time.
--
-- It raises:
--   22023  if p_fence is not between 1 and 2^62 - 1
--   ZF005  if the isolation level is not READ COMMITTED
--   ZF006  if p_fence cannot be derived, because a stored ID is no timestamp or is near 2^62
--   55P03  if a transaction still uses fencedstore.fence after 60 s, or a shorter lock_timeout
CREATE FUNCTION fencedstore.raise(p_fence bigint DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_lowest bigint;
  v_newest bigint;
  v_fence bigint := p_fence;
  v_count bigint;
BEGIN
  IF v_fence NOT BETWEEN 1 AND 4611686018427387903 THEN -- 2^62 - 1, fencedlock's highest ID
    RAISE EXCEPTION 'fencedstore.raise needs a fence between 1 and 2^62 - 1'
      USING ERRCODE = '22023';
  END IF;
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'fencedstore.raise needs READ COMMITTED' USING ERRCODE = 'ZF005';
  END IF;
  IF current_setting('synchronous_commit') IN ('off', 'local', 'remote_write') THEN
    PERFORM set_config('synchronous_commit', 'on', true);
  END IF;
  -- Every guarded transaction has read this table, and so holds a lock on it. The exclusive lock
  -- therefore waits for all of them to end, and blocks new ones.
  PERFORM fencedstore.cap('lock_timeout', 60000);
  LOCK TABLE fencedstore.fence IN ACCESS EXCLUSIVE MODE;
  IF p_fence IS NULL THEN
    SELECT min(fence_id), max(fence_id) INTO v_lowest, v_newest
      FROM (SELECT fence_id FROM fencedstore.fence
            UNION ALL SELECT fence_id FROM fencedstore.floor WHERE fence_id > 0) mark;
    -- Every stored ID is about to be lifted past the current time. An ID under 1.5e15 (July 2017 in
    -- Unix microseconds) must come from a counter, which could never catch up with that time.
    IF v_lowest < 1500000000000000 THEN
      RAISE EXCEPTION 'not every mark was numbered by a clock: the lowest is %', v_lowest
        USING ERRCODE = 'ZF006',
          HINT = 'Give fencedstore.raise a fence above all that were issued. It lifts every mark below it, and counters do not come back.';
    END IF;
    IF v_newest >= 4611686018427387903 - 3600000000 THEN
      RAISE EXCEPTION 'the mark % leaves no fence above it', v_newest
        USING ERRCODE = 'ZF006',
          HINT = 'Nobody counts that far. Delete or correct this row of fencedstore.fence first: all others would be lifted to it.';
    END IF;
    -- Fence IDs are Unix microseconds. Add an hour as a margin, because a client's clock, or an
    -- earlier call of raise(), may have produced IDs that are ahead of this server's clock.
    v_fence := greatest(extract(epoch FROM clock_timestamp()) * 1000000, v_newest) + 3600000000;
  END IF;
  -- The column "holder" gets the hash of a random UUID, which is then discarded. No holder can
  -- match that hash, so only a claim with a higher ID succeeds.
  UPDATE fencedstore.fence
     SET fence_id = v_fence, holder = sha256(uuid_send(gen_random_uuid())),
         claimed_at = clock_timestamp()
   WHERE fence_id < v_fence;
  GET DIAGNOSTICS v_count = ROW_COUNT;
  -- After a restore, the resources that were first claimed since the backup have no row to update.
  -- Their fences only have to exceed fencedstore.floor, so lift that too.
  INSERT INTO fencedstore.floor AS f (fence_id) VALUES (v_fence)
    ON CONFLICT (one) DO UPDATE SET fence_id = EXCLUDED.fence_id
    WHERE f.fence_id < EXCLUDED.fence_id;
  RETURN v_count;
END $$;

-- version returns the number of the newest applied migration. The Go client compares it with the
-- version that it needs.
CREATE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 10';

-- seal revokes other roles' rights on the tables and functions that the current transaction has
-- created or replaced. That undoes ALTER DEFAULT PRIVILEGES: a role with rights on our tables
-- could lower a stored fence, or add a trigger that runs as the schema's owner.
--
-- Migrations 1 to 5 call it, before their own grants. Grants on older objects stay as they are.
-- The first migration passes p_first, to also cover the schema itself and goose's version table.
--
-- A savepoint has its own transaction ID, so seal overlooks what is created inside one, apart from
-- the tables that p_first covers.
CREATE FUNCTION fencedstore.seal(p_first boolean DEFAULT false) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v record;
BEGIN
  FOR v IN
    SELECT o.what, a.grantee::regrole AS role
      FROM (SELECT 'ALL ON TABLE ' || oid::regclass, relacl, relowner FROM pg_class
             WHERE relnamespace = 'fencedstore'::regnamespace
               AND (p_first OR xmin = pg_current_xact_id()::xid)
            UNION ALL
            SELECT 'ALL ON FUNCTION ' || oid::regprocedure, proacl, proowner FROM pg_proc
             WHERE pronamespace = 'fencedstore'::regnamespace
               -- Skip version(): every migration replaces it, and its grants are harmless.
               AND xmin = pg_current_xact_id()::xid AND proname <> 'version'
            UNION ALL
            SELECT 'CREATE ON SCHEMA ' || nspname, nspacl, nspowner FROM pg_namespace
             WHERE nspname = 'fencedstore' AND p_first) o(what, acl, owner),
           aclexplode(o.acl) a
     WHERE a.grantee NOT IN (0, o.owner) -- 0 is PUBLIC, whose rights each migration revokes itself
     GROUP BY 1, 2
  LOOP
    EXECUTE format('REVOKE %s FROM %s', v.what, v.role);
  END LOOP;
END $$;
