package unsafedesigns_test

import (
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The program checks the fence with a plain SELECT, so a claim can commit between the check and the
// write. Even serializable isolation allows this, by ordering the write before the claim.
func TestComparingInTheProgramLetsAStaleWriteThrough(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, level := range pgtest.IsoLevels {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			sc := newScene(t)
			a, b := sc.actor(), sc.actor()
			a.begin(level)
			if n := a.number("select fence_id from naive where resource = 'r'"); n != 4 {
				t.Fatalf("the check saw %d", n)
			}
			b.begin(level)
			b.do("update naive set fence_id = 5 where resource = 'r'")
			b.do("commit")
			a.do("update stock set value = 4 where id = 'x'")
			a.do("commit")
			if got := sc.value("x"); got != 4 {
				t.Errorf("naive: x is %d, want the stale 4", got)
			}
			sc.claimWaits(level)
		})
	}
}

// FOR KEY SHARE does not block an UPDATE of a non-key column, such as fence_id.
func TestKeyShareLockDoesNotStopAClaim(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, level := range pgtest.IsoLevels {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			sc := newScene(t)
			a, b := sc.actor(), sc.actor()
			const check = "select fence_id from naive where resource = 'r' for key share"
			claim := func() { b.do("update naive set fence_id = 5 where resource = 'r'") }
			a.begin(level)
			if level == pgx.ReadCommitted {
				a.do(check)
				claim() // is not blocked by a's row lock
			} else {
				claim()
				if n := a.number(check); n != 4 { // a's snapshot predates the claim
					t.Fatalf("the check saw %d", n)
				}
			}
			a.do("update stock set value = 4 where id = 'x'")
			a.do("commit")
			if got := sc.value("x"); got != 4 {
				t.Errorf("naive: x is %d, want the stale 4", got)
			}
			sc.claimWaits(level)
		})
	}
}

// A single statement waits for a claim's lock and then reads the stored fence. It still sees the
// old fence, because it took its snapshot before the wait.
func TestCheckInTheStatementThatLocksSeesTheWorldBeforeTheClaim(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, check := range map[string]string{
		"one statement": "select fence_id from (select pg_advisory_xact_lock_shared(7, 0), fence_id from naive where resource = 'r' offset 0) n",
		"CTE": "with held as materialized (select pg_advisory_xact_lock_shared(7, 0))" +
			" select fence_id from naive, held where resource = 'r'",
		"STABLE function": "select stable_check()",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sc := newScene(t)
			a, b := sc.actor(), sc.actor()
			a.do(`create function stable_check() returns bigint language plpgsql stable as $$ begin
				perform pg_advisory_xact_lock_shared(7, 0);
				return (select fence_id from naive where resource = 'r'); end $$`)
			b.do("begin")
			b.do("select pg_advisory_xact_lock(7, 0)")
			b.do("update naive set fence_id = 5 where resource = 'r'")
			a.do("begin")
			checked := a.startNumber(check)
			b.do("commit")
			if got := <-checked; got.err != nil || got.n != 4 {
				t.Fatalf("naive: the check saw %d, %v, want the old 4", got.n, got.err)
			}
			a.do("update stock set value = 4 where id = 'x'")
			a.do("commit")
			if got := sc.value("x"); got != 4 {
				t.Errorf("naive: x is %d, want the stale 4", got)
			}
		})
	}
	t.Run("guard", func(t *testing.T) {
		t.Parallel()
		sc := newScene(t)
		b := sc.actor()
		b.do("begin")
		b.do("select fencedstore.claim('r', 5, 'b', 1000)")
		guarded := make(chan error, 1)
		go func() { guarded <- sc.s.InTx(t.Context(), sc.old, pgtest.Noop) }()
		pgtest.UntilWaiting(t, sc.pool)
		b.do("commit")
		sc.isStale(<-guarded)
	})
}

// At repeatable read and serializable a plain read after the lock still sees the
// snapshot of the transaction's first statement.
func TestPlainReadUnderTheLockIsOldAtHigherLevels(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, level := range pgtest.IsoLevels[1:] {
		t.Run(string(level), func(t *testing.T) {
			t.Parallel()
			sc := newScene(t)
			a, b := sc.actor(), sc.actor()
			a.begin(level)
			b.do("begin")
			b.do("select pg_advisory_xact_lock(7, 0)")
			b.do("update naive set fence_id = 5 where resource = 'r'")
			b.do("commit")
			a.do("select pg_advisory_xact_lock_shared(7, 0)")
			if n := a.number("select fence_id from naive where resource = 'r'"); n != 4 {
				t.Fatalf("naive: the check saw %d, want the old 4", n)
			}
			a.do("update stock set value = 4 where id = 'x'")
			a.do("commit")
			if got := sc.value("x"); got != 4 {
				t.Errorf("naive: x is %d, want the stale 4", got)
			}
			tx, err := sc.pool.BeginTx(t.Context(), pgx.TxOptions{IsoLevel: level})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = tx.Rollback(t.Context()) }()
			if _, err := tx.Exec(t.Context(), "select count(*) from kv"); err != nil {
				t.Fatal(err)
			}
			sc.claim()
			if err := postgres.Guard(t.Context(), tx, sc.old); !pgtest.HasSQLState(err, "40001") {
				t.Errorf("guard after an older snapshot: %v, want 40001", err)
			}
			sc.isStale(sc.s.InTxOptions(t.Context(), sc.old, pgx.TxOptions{IsoLevel: level}, pgtest.Noop))
		})
	}
}
