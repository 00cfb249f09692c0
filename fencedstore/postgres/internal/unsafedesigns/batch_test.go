package unsafedesigns_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

const writeFour = "update stock set value = 4 where id = 'x'"

// This guard signals a stale fence by affecting no row. That is no error, so the rest
// of the batch runs.
func TestGuardThatDoesNotRaiseLetsTheBatchGoOn(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	sc := newScene(t)
	sc.claim()
	pgtest.Exec(t, sc.pool, "update naive set fence_id = 5")
	b := &pgx.Batch{}
	b.Queue(upsertGuard, "r", 4)
	b.Queue(writeFour)
	if err := sc.pool.SendBatch(t.Context(), b).Close(); err != nil || sc.value("x") != 4 {
		t.Errorf("naive: got %v, x is %d, want the stale 4 and no error", err, sc.value("x"))
	}

	pgtest.Exec(t, sc.pool, "update stock set value = 100")
	sc.isStale(sc.s.SendBatch(t.Context(), sc.old, pgtest.BatchOf(writeFour)))
	if got := sc.value("x"); got != 100 {
		t.Errorf("x is %d after a refused batch", got)
	}
}

// Postgres skips an unreferenced SELECT in a CTE. It runs an unreferenced UPDATE, but ignores
// whether a row matched.
func TestGuardInACTEThatNobodyReadsStopsNothing(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, cte := range map[string]string{
		"select": "with g as (select fencedstore.guard('r', 4, 'x')) ",
		"update": "with g as (update naive set fence_id = 4 where resource = 'r' and fence_id <= 4 returning 1) ",
	} {
		sc := newScene(t)
		sc.claim()
		pgtest.Exec(t, sc.pool, "update naive set fence_id = 5")
		if err := sc.actor().try(cte + writeFour); err != nil || sc.value("x") != 4 {
			t.Errorf("%s: got %v, x is %d, want the stale 4 and no error", name, err, sc.value("x"))
		}
	}
	sc := newScene(t)
	sc.claim()
	_, err := sc.s.Exec(t.Context(), sc.old, writeFour)
	sc.isStale(err)
	if got := sc.value("x"); got != 100 {
		t.Errorf("x is %d after a refused statement", got)
	}
}

// Checking the fence in a CTE with FOR SHARE is safe. But if the UPDATE affects no row, the caller
// cannot tell a stale fence from a missing row.
func TestCheckInACTECannotTellStaleFromAbsent(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	sc := newScene(t)
	a := sc.actor()
	const cte = "with g as (select from naive where resource = 'r' and fence_id = %d for share)" +
		" update stock set value = 4 where id = '%s' and exists (select from g)"
	stale, absent := a.do(fmt.Sprintf(cte, 3, "x")), a.do(fmt.Sprintf(cte, 4, "absent"))
	if stale.RowsAffected() != 0 || stale != absent {
		t.Errorf("naive: stale %v, absent %v, want the same", stale, absent)
	}

	sc.claim()
	_, err := sc.s.Exec(t.Context(), sc.old, writeFour)
	sc.isStale(err)
	got, err := sc.s.Exec(t.Context(), sc.newer, "update stock set value = 4 where id = 'absent'")
	if err != nil || got.RowsAffected() != 0 {
		t.Errorf("no such row: %v, %v, want UPDATE 0 and no error", got, err)
	}
}

// When the guard raises an error, the rest of the batch is skipped, including COMMIT. The
// connection stays in an aborted transaction.
func TestBatchWithBeginAndCommitLeavesAFailedTransaction(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	sc := newScene(t)
	sc.claim()
	a := sc.actor()
	err := a.conn.SendBatch(t.Context(), pgtest.BatchOf("begin", "select fencedstore.guard('r', 3, 'x')", writeFour, "commit")).Close()
	if !pgtest.HasSQLState(err, "ZF001") || a.conn.PgConn().TxStatus() != 'E' {
		t.Errorf("naive: got %v, state %c, want E", err, a.conn.PgConn().TxStatus())
	}

	conn := sc.actor().conn
	sc.isStale(pgtest.NewStore(t, conn, nil).SendBatch(t.Context(), sc.old, pgtest.BatchOf(writeFour)))
	if got := conn.PgConn().TxStatus(); got != 'I' {
		t.Errorf("after a refused batch: state %c, want I", got)
	}
}

// Without an explicit BEGIN, a procedure or DO block can commit, which releases the guard's lock in
// the middle of a batch. Postgres 18 refuses such a commit.
func TestProcedureThatCommitsEndsTheGuardOfItsBatch(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const body = "begin commit; perform pg_advisory_xact_lock(7); " + writeFour + "; end"
	for name, statement := range map[string]string{"call": "call work()", "do": "do $$ " + body + " $$"} {
		sc := newScene(t)
		pgtest.Exec(t, sc.pool, "create procedure work() language plpgsql as $$ "+body+" $$")
		a, pause := sc.actor(), sc.actor()
		pause.do("select pg_advisory_lock(7)")
		b := &pgx.Batch{}
		b.Queue("select fencedstore.guard('r', 4, $1)", []byte(sc.old.Holder))
		b.Queue(statement)
		if a.isAtLeastPostgres18() {
			if err := a.conn.SendBatch(t.Context(), b).Close(); !pgtest.HasSQLState(err, "2D000") {
				t.Errorf("naive, %s: got %v, want 2D000", name, err)
			}
		} else {
			done := a.waits(name, func() answer { return answer{err: a.conn.SendBatch(t.Context(), b).Close()} })
			sc.claim()
			pause.do("select pg_advisory_unlock(7)")
			if got := <-done; got.err != nil || sc.value("x") != 4 {
				t.Errorf("naive, %s: got %v, x is %d, want the stale 4 and no error", name, got.err, sc.value("x"))
			}
		}

		sc = newScene(t)
		pgtest.Exec(t, sc.pool, "create procedure work() language plpgsql as $$ "+body+" $$")
		_, exec := sc.s.Exec(t.Context(), sc.old, statement)
		for what, err := range map[string]error{"Exec": exec, "SendBatch": sc.s.SendBatch(t.Context(), sc.old, pgtest.BatchOf(statement))} {
			if _, refused := errors.AsType[*fencedstore.ArgumentError](err); !refused {
				t.Errorf("%s, %s: got %v, want a refusal", what, name, err)
			}
		}
		err := sc.s.InTx(t.Context(), sc.old, func(tx pgx.Tx) error { _, err := tx.Exec(t.Context(), statement); return err })
		if !pgtest.HasSQLState(err, "2D000") || sc.value("x") != 100 {
			t.Errorf("InTx, %s: got %v, x is %d, want 2D000", name, err, sc.value("x"))
		}
	}
}

// A deferred constraint fails at commit, after every statement has succeeded. Only
// Close reports it.
func TestLastResultOfABatchIsNotItsOutcome(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	sc := newScene(t)
	pgtest.CreateDeferredTables(t, sc.pool)
	b := pgtest.BatchOf("insert into child values (1)", "select 1")
	br := sc.actor().conn.SendBatch(t.Context(), b)
	_, first := br.Exec()
	_, last := br.Exec()
	if first != nil || last != nil || !pgtest.HasSQLState(br.Close(), "23503") {
		t.Errorf("naive: got %v and %v, want no error before Close", first, last)
	}

	if err := sc.s.SendBatch(t.Context(), sc.old, b); !pgtest.HasSQLState(err, "23503") {
		t.Errorf("SendBatch: got %v, want the constraint's error", err)
	}
	if got, err := sc.s.Exec(t.Context(), sc.old, "insert into child values (1)"); !pgtest.HasSQLState(err, "23503") || got != (pgconn.CommandTag{}) {
		t.Errorf("Exec: got %v, %v, want the constraint's error and no tag", got, err)
	}
}

// A guard written in LANGUAGE sql is slower than the real one. Before version 18, Postgres plans
// such a function again on every call.
func TestGuardInLanguageSQLCostsMoreThanTheGuard(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	sc := newScene(t)
	a := sc.actor()
	if a.isAtLeastPostgres18() {
		t.Skip("since Postgres 18, functions in LANGUAGE sql keep their plans")
	}
	a.do(`create function sql_guard(p_resource text, p_fence bigint, p_holder bytea) returns void
		language sql security definer set search_path = pg_catalog, pg_temp as $$
		select pg_advisory_xact_lock_shared(7, hashtext(p_resource));
		select 1 / count(*) from fencedstore.fence
		 where resource = p_resource and fence_id = p_fence and holder = sha256(p_holder) $$`)
	a.do(`create function cost(p_call text, p_holder bytea) returns float8 language plpgsql as $$
		declare v_began timestamptz := clock_timestamp();
		begin
		  for i in 1..200 loop
		    if p_call = 'sql' then perform sql_guard('r', 4, p_holder);
		    else perform fencedstore.guard('r', 4, p_holder); end if;
		  end loop;
		  return extract(epoch from clock_timestamp() - v_began);
		end $$`)
	cost := map[string]float64{}
	// Timings are noisy. If 20 samples do not show the expected ratio of 1.5, take up to 400.
	for n := 0; n < 20 || n < 400 && cost["sql"] < 1.5*cost["guard"]; n++ {
		for _, call := range []string{"sql", "guard"} {
			var took float64
			if err := a.conn.QueryRow(t.Context(), "select cost($1, $2)", call, []byte(sc.old.Holder)).Scan(&took); err != nil {
				t.Fatal(err)
			}
			if best, ok := cost[call]; !ok || took < best {
				cost[call] = took
			}
		}
	}
	ratio := cost["sql"] / cost["guard"]
	t.Logf("LANGUAGE sql ÷ guard: %.1f", ratio)
	if ratio < 1.5 {
		t.Errorf("LANGUAGE sql costs %.1f times the guard, want more than 1.5", ratio)
	}
}

func (a actor) isAtLeastPostgres18() bool {
	return a.number("select current_setting('server_version_num')::int") >= 180000
}
