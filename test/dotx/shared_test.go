//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

// In these tests a service has two handles on one database, and a store on each.

// openTwin returns a client with another kind of handle than w has, on the same database.
func (s site) openTwin(t *testing.T, w way) *client {
	t.Helper()
	twins := map[way]way{
		pgxQuick: sqlQuick, pgxOrdinary: sqlOrdinary, sqlQuick: pgxQuick, sqlOrdinary: pgxQuick,
		mysqlPlain: mysqlText, mysqlText: mysqlPlain,
	}
	return s.open(t, twins[w], config{})
}

func TestWorksOnEitherHandleOfADatabase(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.protect(t)
		c, twin := s.open(t, w, config{}), s.openTwin(t, w)
		var healed atomic.Int64
		hooks := &fencedlock.Hooks{Healed: func(context.Context, fencedstore.Fence, int64) { healed.Add(1) }}
		for listed, stores := range map[string][]fencedstore.Claimer{
			"its own store first": {c.store, twin.store},
			"its own store last":  {twin.store, memstore.New(), c.store},
			"only the other":      {twin.store},
			"a wrapper":           {struct{ fencedstore.Claimer }{twin.store}},
		} {
			for _, names := range [][]string{one, two} {
				log := new(testenv.Log)
				c.useLocker(t, s, fencedlock.Options{Stores: stores, Hooks: hooks, Logger: log.Logger()})
				must(t, c.doTx(t.Context(), names, s.readThenDeposit))
				if got := log.String(); strings.Contains(got, "WARN") {
					t.Errorf("%s: got the log %q, want no warning", listed, got)
				}
			}
		}
		if n := healed.Load(); n != 0 {
			t.Errorf("%d fences were replaced, want none", n)
		}
		s.wantBalance(t, "108")
	})
}

func TestOtherHandleIsRefusedBesideTheTransaction(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c, twin := s.open(t, w, config{}), s.openTwin(t, w)
		for _, cl := range []*client{c, twin} {
			if cl.pgxStore != nil { // the default Repo refuses every call without a fence, also outside DoTx
				cl.db = pgxHandle{db: cl.pgxStore.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})}
			}
		}
		outer := t.Context()
		for _, stores := range [][]fencedstore.Claimer{{c.store, twin.store}, {twin.store}, {c.store}} {
			c.useLocker(t, s, fencedlock.Options{Stores: stores, Logger: quiet})
			wantBesideTx(t, "DoTx", c.doTx(outer, one, func(ctx context.Context, tx handle) error {
				for _, err := range []error{twin.db.exec(ctx, deposit), twin.db.exec(outer, deposit), c.db.exec(ctx, deposit), c.db.exec(outer, deposit)} {
					if !errors.Is(err, fencedstore.ErrInvalidArgument) || !strings.Contains(err.Error(), "use the tx") {
						t.Errorf("got %v, want ErrInvalidArgument with %q", err, "use the tx")
					}
				}
				must(t, tx.exec(ctx, deposit)) // the refusals have not ended the transaction or its lock
				return nil
			}))
		}
		s.wantBalance(t, "100")
	})
}

func TestJobsOnBothHandlesLoseNoUpdate(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c, twin := s.open(t, w, config{}), s.openTwin(t, w)
		var wg sync.WaitGroup
		for _, cl := range []*client{c, twin} {
			cl.useLocker(t, s, fencedlock.Options{Stores: []fencedstore.Claimer{c.store, twin.store}, Logger: quiet})
			for _, call := range []func(context.Context, []string, work) error{cl.do, cl.doTx} {
				wg.Go(func() {
					for range 5 {
						if err := call(t.Context(), two, s.readThenDeposit); err != nil {
							t.Error(err)
						}
					}
				})
			}
		}
		wg.Wait()
		s.wantBalance(t, "120")
	})
}

// forestalled is a store at which another holder claims the ID of a new fence first.
type forestalled struct {
	fencedstore.Claimer
	times  int
	lastID int64
}

func (s *forestalled) Claim(ctx context.Context, f fencedstore.Fence) error {
	if s.times > 0 && f.ID != s.lastID {
		s.times--
		s.lastID = f.ID
		if err := s.Claimer.Claim(ctx, fencedstore.Fence{Resource: f.Resource, ID: f.ID, Holder: "rival"}); err != nil {
			return err
		}
	}
	return s.Claimer.Claim(ctx, f)
}

func TestIDThatIsReusedInAnotherDatabaseIsHealedOrRefused(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s, elsewhere := w.newSite(t), w.newSite(t)
		other := elsewhere.open(t, w, config{})
		rival := &forestalled{Claimer: other.store}
		c := s.open(t, w, config{lock: fencedlock.Options{Stores: []fencedstore.Claimer{rival}}})

		rival.times = 1
		must(t, c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, _ handle) error {
			if f, _ := fencedstore.FromContext(ctx); f.ID <= rival.lastID {
				return fmt.Errorf("got the fence %d, want one above the rival's %d", f.ID, rival.lastID)
			}
			return other.db.exec(ctx, deposit)
		})))

		rival.times = 100
		err := c.doTx(t.Context(), one, notRun(t))
		if !errors.Is(err, fencedstore.ErrFenceReused) || errors.Is(err, fencedstore.ErrInvalidArgument) {
			t.Errorf("got %v, want only ErrFenceReused", err)
		}
		s.wantBalance(t, "101")
		elsewhere.wantBalance(t, "101")
	})
}

func TestMarkThatIsAheadIsHealedThroughBothHandles(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s, other := w.newSite(t), memstore.New()
		twin := s.openTwin(t, w)
		c := s.open(t, w, config{lock: fencedlock.Options{Stores: []fencedstore.Claimer{twin.store, other}}})
		ahead := fencedstore.Fence{Resource: one[0], ID: time.Now().Add(time.Hour).UnixMicro(), Holder: "restored"}
		must(t, twin.store.Claim(t.Context(), ahead))
		ahead.ID += time.Hour.Microseconds()
		must(t, other.Claim(t.Context(), ahead))
		must(t, c.doTx(t.Context(), one, statements(deposit)))
		s.wantBalance(t, "101")
	})
}

// A repeated claim on MySQL updates one row that all names share.
func TestSecondStoreOnMySQLMakesNoNameWaitForAnother(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{lock: fencedlock.Options{Stores: []fencedstore.Claimer{s.openTwin(t, w).store}}})
		const repeats = "SELECT n FROM fenced_state WHERE name = 'repeats'"
		before := s.query(t, repeats)
		must(t, c.doTx(t.Context(), two, statements(deposit)))
		if after := s.query(t, repeats); after != before {
			t.Errorf("the shared row has gone from %s to %s, want no write", before, after)
		}
	})
}
