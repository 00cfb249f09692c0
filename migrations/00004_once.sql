-- +goose Up

-- Each part is one statement, so that it is atomic under any tool. Up does nothing if it has
-- been applied. Down runs only in a transaction that has not run Up, and so not under psql -f.
SELECT FROM set_config('fencedstore.migration', 'up', true);

-- +goose StatementBegin
DO $up$ DECLARE
  v_have int := (SELECT substring(prosrc FROM '[0-9]+') FROM pg_catalog.pg_proc
                  WHERE oid = to_regprocedure('fencedstore.version()') AND pg_catalog.pg_get_userbyid(proowner) = current_user);
BEGIN
IF v_have >= 4 THEN
  RETURN;
ELSIF v_have IS DISTINCT FROM 3 THEN
  RAISE EXCEPTION 'the role % has not applied migration 3', current_user USING ERRCODE = 'object_not_in_prerequisite_state';
END IF;

-- Work that is done once, without a lock.

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 4';

-- One row per key whose work is done, committed together with the work.
CREATE TABLE fencedstore.once (
  -- any bytes, as text: see "Names" in the documentation of fencedstore/postgres
  key     text COLLATE "C" PRIMARY KEY CHECK (octet_length(key) BETWEEN 1 AND 2048),
  done_at timestamptz NOT NULL
);
CREATE INDEX once_done_at ON fencedstore.once (done_at); -- for forget_once

-- once says whether the caller's transaction is the first one for a key: true to
-- one transaction that commits, false to all others. It waits for a transaction
-- that is at work on the key, at most p_wait_ms (55P03), and is true when that
-- one rolls back. p_left_ms bounds how long a paused caller can leave the
-- transaction idle and so keep others waiting. NULL for no bound.
--
-- Rolling back to a savepoint takes the key with it. That is right for work that was
-- done since that savepoint, and for no other: so it is not refused, as a guard is.
CREATE FUNCTION fencedstore.once(p_key text, p_wait_ms bigint DEFAULT NULL, p_left_ms bigint DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_first boolean;
  v_lock_timeout text := current_setting('lock_timeout');
BEGIN
  IF p_left_ms IS NOT NULL THEN
    PERFORM fencedstore.cap('idle_in_transaction_session_timeout', p_left_ms);
  END IF;
  PERFORM fencedstore.cap('lock_timeout', coalesce(p_wait_ms, 2147483647)); -- less than statement_timeout
  INSERT INTO fencedstore.once (key, done_at) VALUES (p_key, clock_timestamp()) ON CONFLICT DO NOTHING;
  v_first := FOUND;
  IF NOT v_first THEN
    -- A commit that wrote nothing does not wait for a synchronous standby, and the
    -- first one may not have waited to the end. A lock of a row is written.
    PERFORM FROM fencedstore.once WHERE key = p_key COLLATE "C" FOR KEY SHARE;
  END IF;
  PERFORM set_config('lock_timeout', v_lock_timeout, true); -- the caller's own statements wait as before
  RETURN v_first;
END $$;

-- forget_once deletes at most p_max keys that were done before p_before, the
-- oldest first, and returns how many. The work of a forgotten key may run again.
CREATE FUNCTION fencedstore.forget_once(p_before timestamptz, p_max int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  v_count bigint;
BEGIN
  IF p_before IS NULL OR p_max IS NULL OR p_max <= 0 THEN
    RAISE EXCEPTION 'fencedstore.forget_once needs a time and a positive number' USING ERRCODE = '22023';
  END IF;
  WITH old AS (
    SELECT key FROM fencedstore.once WHERE done_at < p_before ORDER BY done_at LIMIT p_max FOR UPDATE SKIP LOCKED
  )
  DELETE FROM fencedstore.once o USING old WHERE o.key = old.key;
  GET DIAGNOSTICS v_count = ROW_COUNT;
  RETURN v_count;
END $$;

PERFORM fencedstore.seal();
REVOKE ALL ON TABLE fencedstore.once FROM PUBLIC;
REVOKE ALL ON FUNCTION fencedstore.once, fencedstore.forget_once FROM PUBLIC;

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

-- What was done once is forgotten, and may be done again.
DROP FUNCTION fencedstore.forget_once(timestamptz, int);
DROP FUNCTION fencedstore.once(text, bigint, bigint);
DROP TABLE fencedstore.once;

CREATE OR REPLACE FUNCTION fencedstore.version() RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS 'SELECT 3';

END $down$;
-- +goose StatementEnd
