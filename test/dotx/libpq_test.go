package dotx_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests fail if DoTx on lib/pq claims as on pgx: without a flush, on its transaction's session.

// awaitStuckCommits waits until count commits wait for a synchronous standby.
func (s site) awaitStuckCommits(t *testing.T, count string) {
	t.Helper()
	testenv.Eventually(t, time.Minute, "commits that wait for the standby", func() bool {
		return s.query(t, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == count
	})
}

// lib/pq reports a COMMIT as a success if the end of its context has cancelled the wait for the
// standby. The claim must stop the job before that, or a failover loses acknowledged writes.
func TestLibpqBeginsNoJobWhileTheSynchronousStandbyIsDown(t *testing.T) {
	t.Parallel()
	s := newLazySite(t)
	c := s.open(t, sqlOrdinary, config{})
	probe := s.open(t, sqlQuick, config{})
	setStandby := func(name string) {
		s.query(t, "ALTER SYSTEM SET synchronous_standby_names = '"+name+"'")
		s.query(t, "SELECT pg_reload_conf()")
	}
	setStandby("absent")
	defer setStandby("") // or the database cannot be dropped

	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	wg.Go(func() { // gets stuck once the setting applies
		for testenv.Backoff(ctx) {
			_ = probe.db.exec(ctx, "UPDATE account SET balance = 0 WHERE id = 2")
		}
	})
	s.awaitStuckCommits(t, "1")

	var err error
	wg.Go(func() { err = c.doTx(ctx, one, statements(deposit)) })
	s.awaitStuckCommits(t, "2")
	cancel()
	wg.Wait()
	if !errors.Is(err, context.Canceled) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want only context.Canceled", err)
	}
	s.wantBalance(t, "100")
}

func TestHookOnLibpqCanUseTheLastConnection(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var c *client
	hooks := &fencedlock.Hooks{Acquired: func(_ context.Context, f fencedstore.Fence, _ fencedlock.Acquisition) {
		if f.Resource != one[0] {
			return
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := c.db.exec(ctx, deposit); err != nil {
			t.Errorf("the hook's statement: %v", err)
		}
	}}
	c = s.open(t, sqlOrdinary, config{poolSize: 1, lock: fencedlock.Options{Hooks: hooks}})
	must(t, c.doTx(t.Context(), one, statements(deposit)))
	s.wantBalance(t, "102")
}
