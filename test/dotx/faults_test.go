//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// newLazySite starts a Postgres with a 10 s WAL writer delay, so that only commits flush the WAL
// promptly.
func newLazySite(t *testing.T) site {
	t.Helper()
	return newSiteOn(t, testenv.NewPostgres(t, "-c", "wal_writer_delay=10s", "-c", "synchronous_commit=on", "-c", "fsync=on", "-c", "autovacuum=off"))
}

func TestTakesTheRoundTripsOfABareTransaction(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newSite(t)
		for _, mode := range []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec, pgx.QueryExecModeSimpleProtocol} {
			c := s.open(t, w, config{poolSize: 1, mode: mode})
			for _, names := range [][]string{one, two} {
				must(t, c.doTx(t.Context(), names, s.readThenDeposit)) // prepares the statements
				c.trips.Store(0)
				must(t, c.doTx(t.Context(), names, s.readThenDeposit))
				if got := c.trips.Load(); got != 4 {
					t.Errorf("%v on %v: %d round trips, want BEGIN, SELECT, UPDATE and COMMIT", mode, names, got)
				}
			}
		}
	})
}

// claimsUnflushed reports whether jobs usually start before their claim is flushed to the WAL. It
// tries several jobs, because background processes sometimes flush the WAL.
func claimsUnflushed(t *testing.T, c *client, names []string) bool {
	t.Helper()
	const tries, query = 9, "SELECT pg_current_wal_flush_lsn() < pg_current_wal_insert_lsn()"
	count := 0
	for range tries {
		must(t, c.doTx(t.Context(), names, func(ctx context.Context, tx handle) error {
			var unflushed bool
			err := tx.scan(ctx, &unflushed, query)
			if unflushed {
				count++
			}
			return errors.Join(err, tx.exec(ctx, deposit))
		}))
	}
	return count > tries/2
}

func TestClaimIsFlushedUnlessTheCommitCanStandInForIt(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newLazySite(t)
		for name, c := range map[string]struct {
			config    config
			unflushed bool
		}{
			"defaults":               {config{}, true},
			"serializable":           {config{url: s.url() + "&default_transaction_isolation=serializable"}, true},
			"another store":          {config{lock: fencedlock.Options{Stores: []fencedstore.Claimer{memstore.New()}}}, false},
			"synchronous_commit off": {config{url: s.url() + "&synchronous_commit=off"}, false},
		} {
			cl := s.open(t, w, c.config)
			for _, names := range [][]string{one, two} {
				if got := claimsUnflushed(t, cl, names); got != c.unflushed {
					t.Errorf("%s on %v: unflushed is %v", name, names, got)
				}
			}
		}
	})
}

func (s site) crash(t *testing.T) {
	t.Helper()
	s.postgres.Kill(t)
	s.postgres.Start(t)
}

func TestCrashThatUndoesTheClaimAlsoEndsTheJob(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newLazySite(t)
		for range 10 { // retry until the crash loses the unflushed claim
			c := s.open(t, w, config{})
			older := c.olderHolder(t, one[0])
			resume := paused(t, c.doTx, one, statements("UPDATE account SET balance = 0"))
			s.crash(t)
			after := s.open(t, w, config{})
			olderErr := after.db.exec(older, deposit)
			if resume() == nil {
				t.Fatal("the job has committed after the crash")
			}
			if errors.Is(olderErr, fencedstore.ErrStale) {
				continue
			}
			must(t, olderErr)
			must(t, after.doTx(t.Context(), one, statements(deposit)))
			s.crash(t)
			if err := s.open(t, w, config{}).db.exec(older, deposit); !errors.Is(err, fencedstore.ErrStale) {
				t.Errorf("after a commit and a crash the older holder got %v, want ErrStale", err)
			}
			s.wantBalance(t, "102")
			return
		}
		t.Error("no claim was lost")
	})
}

func (s site) proxied(t *testing.T) (string, *testenv.Proxy) {
	t.Helper()
	var server string
	if s.mysql != nil {
		server = s.mysql.DirectAddr()
	} else {
		u, err := url.Parse(s.url())
		must(t, err)
		server = u.Host
	}
	proxy, err := testenv.NewProxy(server)
	must(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	return strings.Replace(s.url(), server, proxy.Addr(), 1), proxy
}

func TestLostReplyToTheBatchIsRepeatedInTheOrdinaryWay(t *testing.T) {
	forEach(t, quickWays, func(t *testing.T, w way) {
		s := newSite(t)
		address, proxy := s.proxied(t)
		c := s.open(t, w, config{url: address, mode: pgx.QueryExecModeExec})
		for _, names := range [][]string{one, two} {
			lost := proxy.LoseReply("fencedstore.claim")
			must(t, c.doTx(t.Context(), names, statements(deposit)))
			<-lost
		}
		s.wantBalance(t, "102")
	})
}

func TestLostReplyToTheCommitIsAnUnknownOutcome(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		address, proxy := s.proxied(t)
		c := s.open(t, w, config{url: address})
		commit := map[bool]string{true: "COMMIT", false: "commit"}[w == sqlOrdinary || w.isMySQL()]
		for _, then := range []work{statements(), func(ctx context.Context, tx handle) error { _ = tx.commit(ctx); return errWork }} {
			err := c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
				proxy.LoseReply(commit)
				return then(ctx, tx)
			}))
			if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
				t.Errorf("got %v, want ErrUnknownOutcome", err)
			}
		}
		s.wantBalance(t, "102")
	})
}

func TestSilentDatabaseEndsTheCallAtTheClaimTimeout(t *testing.T) {
	forEach(t, []way{pgxQuick, sqlQuick, mysqlPlain}, func(t *testing.T, w way) {
		s := w.newSite(t)
		address, proxy := s.proxied(t)
		c := s.open(t, w, config{url: address, lock: fencedlock.Options{ClaimTimeout: 3 * time.Second}})
		proxy.CutReplies()
		err := c.doTx(t.Context(), one, func(context.Context, handle) error { return errWork })
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want DeadlineExceeded", err)
		}
		proxy.Reset()
		proxy.Heal()
		must(t, s.open(t, w, config{}).doTx(t.Context(), one, statements(deposit)))
	})
}
