package postgres_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
)

// successor is a Store with short waits that records what it reports.
type successor struct {
	*postgres.Store
	log       strings.Builder
	evictions []postgres.Eviction
}

func newSuccessor(tb testing.TB, db postgres.DB, changes ...func(*postgres.Options)) *successor {
	tb.Helper()
	s := &successor{}
	opts := &postgres.Options{
		EvictAfter: 10 * time.Millisecond, LockTimeout: 50 * time.Millisecond, Logger: slog.New(slog.NewTextHandler(&s.log, nil)),
		Hooks: &postgres.Hooks{Evicted: func(_ context.Context, e postgres.Eviction) { s.evictions = append(s.evictions, e) }},
	}
	for _, change := range changes {
		change(opts)
	}
	s.Store = newStore(tb, db, opts)
	return s
}

// takeOver claims as a Locker does.
func (s *successor) takeOver(ctx context.Context, f fencedstore.Fence) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	return s.Claim(leased(ctx, f), f)
}

// wantBusy claims with a lease but no deadline, which gives up soon.
func (s *successor) wantBusy(tb testing.TB, f fencedstore.Fence, why error) {
	tb.Helper()
	err := s.Claim(leased(tb.Context(), f), f)
	if busy, ok := errors.AsType[*postgres.BusyError](err); !ok || !errors.Is(busy.EvictErr, why) {
		tb.Errorf("got %v, want busy because of %v", err, why)
	}
}

func TestTakeoverEndsAndReportsOlderTransactions(t *testing.T) {
	t.Parallel()
	first, pool := setUp(t)
	for _, level := range []string{"read committed", "serializable"} {
		older, newer := claimed(t, first, level, 1), fence(level, 2)
		a, b, bystander := stuck(t, pool, older), stuck(t, pool, older), stuck(t, pool, claimed(t, first, "other "+level, 1))
		s := newSuccessor(t, openPool(t, pool.Config().ConnString(), maxConns(1), setting("default_transaction_isolation", level)))
		must(t, s.takeOver(t.Context(), newer))
		must(t, errors.Join(s.InTx(t.Context(), newer, noop), bystander.Commit(t.Context())))
		if e := s.evictions[0]; e.Fence != newer || e.OlderID != 1 || len(e.PIDs) != 2 || !slices.Contains(e.PIDs, pid(a)) || !slices.Contains(e.PIDs, pid(b)) {
			t.Errorf("reported %+v, want %d and %d", e, pid(a), pid(b))
		}
		if log := s.log.String(); !strings.Contains(log, "evicted") || strings.Contains(log, newer.Holder) {
			t.Errorf("logged %q", log)
		}
	}
}

func TestOnlyANewerLockHolderEvicts(t *testing.T) {
	t.Parallel()
	_, pool := setUp(t)
	s, newer := newSuccessor(t, pool), fence("r", 6)
	current := claimed(t, s.Store, "r", 5)
	holder := stuck(t, pool, current)
	for name, ctx := range map[string]context.Context{
		"no lease":             fencedstore.NewContext(t.Context(), newer),
		"another lock's lease": leased(t.Context(), fence("other", 9)),
		"a lease that is over": fencedstore.NewLeaseContext(t.Context(), newer, func() time.Duration { return 0 }),
	} {
		if err := s.Claim(ctx, newer); !errors.Is(err, postgres.ErrBusy) {
			t.Errorf("%s: got %v, want busy", name, err)
		}
	}
	newSuccessor(t, pool, func(o *postgres.Options) { o.DisableEviction = true }).wantBusy(t, newer, nil)
	for f, want := range map[fencedstore.Fence]error{fence("r", 4): fencedstore.ErrStale, fence("r", 5): fencedstore.ErrFenceReused, current: nil} {
		if err := s.takeOver(t.Context(), f); !errors.Is(err, want) {
			t.Errorf("%v: got %v, want %v", f, err, want)
		}
		// as a claim does that was overtaken during its grace period
		must(t, errorOf(pool.Exec(t.Context(), "select fencedstore.take_over('r', $1, $2, 100)", f.ID, []byte(f.Holder))))
	}
	must(t, holder.Commit(t.Context()))
}

func TestGracePeriodYieldsToADeadlineOnlyForAnOldClaim(t *testing.T) {
	t.Parallel()
	_, pool := setUp(t)
	s := newSuccessor(t, pool, func(o *postgres.Options) { o.EvictAfter = time.Minute })
	holder, newer := stuck(t, pool, claimed(t, s.Store, "r", 1)), fence("r", 2)
	hurry := func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		return s.takeOver(ctx, newer) == nil
	}
	if hurry() || put(t.Context(), holder, "k") != nil {
		t.Fatal("a holder was evicted within the grace period")
	}
	age(t, pool)
	testenv.Eventually(t, within, "a caller with a short deadline takes over", hurry)
}

func TestTakeoverTellsResourcesWithOneHashApart(t *testing.T) {
	t.Parallel()
	first, pool := setUp(t)
	names := findTwins(t, pool, 1)[0]
	// guarding opens a transaction on a set; a large one has no tags.
	guarding := func(name string, id int64, size int) pgx.Tx {
		fs := []fencedstore.Fence{{Resource: name, ID: id, Holder: "h"}}
		for i := 1; i < size; i++ {
			fs = append(fs, claimed(t, first, fmt.Sprint(name, "/", i), id))
		}
		tx := stuck(t, pool, fs[1])
		must(t, postgres.GuardMany(t.Context(), tx, fs))
		return tx
	}
	for _, name := range []string{names[0], names[1], "no twin"} {
		must(t, first.Claim(t.Context(), fencedstore.Fence{Resource: name, ID: 1, Holder: "h"}))
	}
	holder, bystander := guarding(names[0], 1, 2), guarding(names[1], 1, 40)
	s := newSuccessor(t, pool)
	s.wantBusy(t, fence(names[0], 2), nil)
	if len(s.evictions) != 1 || !slices.Equal(s.evictions[0].PIDs, []int32{pid(holder)}) {
		t.Errorf("got %v, want only %d", s.evictions, pid(holder))
	}
	must(t, bystander.Commit(t.Context()))
	guarding("no twin", 1, 40)
	must(t, s.takeOver(t.Context(), fence("no twin", 2)))
}

func TestTakeoverBehindAPoolerSparesASessionThatMovedOn(t *testing.T) {
	t.Parallel()
	bouncer, direct := pooled(t, 1)
	admin, clients := openPool(t, direct), openPool(t, bouncer.URL(t, direct), execMode(pgx.QueryExecModeExec))
	s := newSuccessor(t, openPool(t, testenv.NewPgBouncer(t, direct).URL(t, direct), execMode(pgx.QueryExecModeExec)))
	stuck(t, clients, claimed(t, s.Store, "r", 1))
	second := fence("r", 2)
	must(t, s.takeOver(t.Context(), second))

	// The list is out of date by the time of the signal: the one session serves a newer holder.
	listed := stuck(t, clients, second)
	run(t, admin, "create table listed as select * from fencedstore.transactions('r')")
	must(t, listed.Commit(t.Context()))
	next := stuck(t, clients, claimed(t, s.Store, "r", 3))
	var ended bool
	const query = "select fencedstore.terminate('r', pid, listed.vxid) from listed join fencedstore.transactions('r') using (pid)"
	must(t, admin.QueryRow(t.Context(), query).Scan(&ended))
	if err := next.Commit(t.Context()); ended || err != nil {
		t.Errorf("ended: %v; the next client got %v", ended, err)
	}
}

func TestTakeoverOutrunsAHolderThatBeginsAgain(t *testing.T) {
	t.Parallel()
	first, pool := setUp(t)
	older := claimed(t, first, "r", 1)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for range 4 {
		wg.Go(func() {
			for t.Context().Err() == nil {
				if _, err := first.Exec(t.Context(), older, "select pg_sleep(60)"); errors.Is(err, fencedstore.ErrStale) {
					return
				}
			}
		})
	}
	testenv.Eventually(t, within, "the holder is at work", func() bool { return locks(t, pool, true) >= 4 })
	must(t, newSuccessor(t, pool).takeOver(t.Context(), fence("r", 2)))
}

func TestEvictedHolderKnowsThatItDidNotCommit(t *testing.T) {
	t.Parallel()
	s, pool := setUp(t)
	f := claimed(t, s, "r", 1)
	err := s.InTx(fencedstore.NewLeaseContext(t.Context(), f, func() time.Duration { return 0 }), f, func(pgx.Tx) error {
		must(t, newSuccessor(t, pool).takeOver(t.Context(), fence("r", 2)))
		return nil
	})
	if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want a certain failure", err)
	}
}

// releasedSchema is a database of version 4, whose owner is no superuser, with two roles that
// have the grants of that release.
func releasedSchema(t *testing.T) (admin, owner, app, other *pgxpool.Pool) {
	t.Helper()
	admin = openPool(t, testenv.Database(t))
	owner, app, other = appRole(t, admin, "owner"), appRole(t, admin, "app"), appRole(t, admin, "other")
	run(t, admin, "create schema fencedstore authorization "+roleOf(owner))
	released, _, _ := strings.Cut(migrations.UpSQL(), "-- fenced: 00005")
	mustScript(t, owner, released+fmt.Sprintf(`grant usage on schema fencedstore to %[1]s; grant execute on function fencedstore.version,
		fencedstore.claim, fencedstore.guard, fencedstore.guard_many, fencedstore.holders to %[1]s`, roleOf(app)+", "+roleOf(other)))
	return admin, owner, app, other
}

func TestTakeoverNeedsTheMigrationButNoGrant(t *testing.T) {
	t.Parallel()
	_, owner, app, _ := releasedSchema(t)
	s := newSuccessor(t, app)
	must(t, s.Check(t.Context()))
	if !errors.Is(s.CheckEviction(t.Context()), postgres.ErrSchema) || !strings.Contains(s.log.String(), "migrate.Up") {
		t.Errorf("Check does not ask for the migration: %q", s.log.String())
	}
	must(t, errors.Join(claimAll(t.Context(), s, numbered("many", 20, 1))...))
	stuck(t, app, claimed(t, s.Store, "r", 1))
	s.wantBusy(t, fence("r", 2), postgres.ErrSchema)
	mustScript(t, owner, "set lock_timeout = '10s';"+migrations.UpSQL()) // beside the open transaction
	newer := fence("r", 2)
	must(t, s.takeOver(t.Context(), newer))
	must(t, s.InTxMany(t.Context(), []fencedstore.Fence{newer, claimed(t, s.Store, "q", 1)}, noop))

	run(t, owner, "revoke execute on function fencedstore.take_over from "+roleOf(app))
	stuck(t, app, newer)
	s.wantBusy(t, fence("r", 3), postgres.ErrRights)
	if err := s.CheckEviction(t.Context()); !errors.Is(err, postgres.ErrRights) || !strings.Contains(err.Error(), "take_over") {
		t.Errorf("got %v, want the missing grant", err)
	}
}

func TestWithoutTheRightToEvictTheIdleTimeoutLetsASuccessorIn(t *testing.T) {
	t.Parallel()
	admin, owner, app, other := releasedSchema(t)
	mustScript(t, owner, migrations.UpSQL())
	s := newSuccessor(t, app)
	must(t, s.Check(t.Context()))
	rights, ok := errors.AsType[*postgres.RightsError](s.CheckEviction(t.Context()))
	if !ok || !strings.Contains(s.log.String(), "GRANT pg_signal_backend") {
		t.Fatalf("Check does not name the right: %q", s.log.String())
	}
	holder := stuck(t, other, claimed(t, s.Store, "r", 1))
	s.wantBusy(t, fence("r", 2), postgres.ErrRights)
	second := fence("r", 2)
	must(t, errorOf(holder.Exec(t.Context(), "set local idle_in_transaction_session_timeout = '2s'")))
	if err := s.takeOver(t.Context(), second); err != nil || len(s.evictions) > 0 {
		t.Fatalf("got %v and the evictions %v", err, s.evictions)
	}

	_, grant, _ := strings.Cut(rights.Error(), "run ")
	run(t, admin, grant)
	stuck(t, other, second)
	must(t, errors.Join(s.CheckEviction(t.Context()), s.takeOver(t.Context(), fence("r", 3))))
}
