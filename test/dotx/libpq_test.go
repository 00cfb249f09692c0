package dotx_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/lib/pq"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func newPQConnector(t *testing.T, url string) driver.Connector {
	t.Helper()
	connector, err := pq.NewConnector(url)
	must(t, err)
	return connector
}

// pooledURL returns the site's URL for lib/pq through a PgBouncer.
func (s site) pooledURL(t *testing.T) string {
	t.Helper()
	return testenv.NewPgBouncer(t, s.url()).URL(t, s.url()) + "&binary_parameters=yes"
}

// doTxOn returns a function that calls DoTx on db. It closes db when the test ends.
func (s site) doTxOn(t *testing.T, db *sql.DB) func(work) error {
	t.Helper()
	t.Cleanup(func() { _ = db.Close() })
	store, err := postgres.NewSQL(db, nil)
	must(t, err)
	must(t, store.Check(t.Context())) // finds the wrapper below a tracer
	locker := s.open(t, pqQuick, config{}).locker
	opts := &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
	return func(fn work) error { return fencedlock.DoTx(t.Context(), locker, store, one, opts, fn.onSQL) }
}

// movingConnector leads to another address once the test replaces its Connector.
type movingConnector struct{ driver.Connector }

// The handle has seen only direct connections when its first one to the pooler gets a claim.
func TestLibpqFlushesItsClaimBehindAPooler(t *testing.T) {
	t.Parallel()
	s := newLazySite(t)
	pooled := s.pooledURL(t)
	if claimsUnflushed(t, s.open(t, pqQuick, config{url: pooled}), one) {
		t.Error("claims through the pooler are not flushed")
	}

	moving := &movingConnector{newPQConnector(t, s.url())}
	connector, err := postgres.NewConnector(moving, nil)
	must(t, err)
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(0)
	doTx := s.doTxOn(t, db)
	must(t, doTx(statements(deposit)))
	older := s.open(t, pqQuick, config{}).olderHolder(t, one[0])
	moving.Connector = newPQConnector(t, pooled)
	must(t, doTx(statements(balance)))
	s.crash(t)
	if err := s.open(t, pqQuick, config{}).db.exec(older, deposit); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("after a crash the older holder got %v, want ErrStale", err)
	}
}

func TestTracerSeesNoFailureOnLibpq(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for name, inner := range map[string]driver.Connector{
		"direct":       newPQConnector(t, s.url()),
		"pooler":       newPQConnector(t, s.pooledURL(t)),
		"serializable": newPQConnector(t, s.url()+"&default_transaction_isolation=serializable"),
		"tracer below": tracedConnector{newPQConnector(t, s.url()), new(atomic.Int64)},
	} {
		connector, err := postgres.NewConnector(inner, nil)
		must(t, err)
		var failures atomic.Int64
		doTx := s.doTxOn(t, sql.OpenDB(tracedConnector{connector, &failures}))
		for range 3 {
			must(t, doTx(statements(deposit)))
		}
		if n := failures.Load(); n != 0 {
			t.Errorf("%s: BeginTx has failed %d times", name, n)
		}
	}
	s.wantBalance(t, "112")
}

func TestLostReplyOnLibpqIsRepeatedInTheOrdinaryWay(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	address, proxy := s.proxied(t)
	c := s.open(t, pqQuick, config{url: address})
	// These texts first appear when the claim is prepared, when it runs, and after its commit.
	for _, request := range []string{"fencedstore.claim", one[0], "BEGIN"} {
		lost := proxy.LoseReply(request)
		must(t, c.doTx(t.Context(), one, statements(deposit)))
		<-lost
	}
	s.wantBalance(t, "103")
}

func TestLibpqPreparesAForgottenClaimAgain(t *testing.T) {
	t.Parallel()
	s := newLazySite(t)
	c := s.open(t, pqQuick, config{poolSize: 1})
	must(t, c.doTx(t.Context(), one, statements(deposit)))
	must(t, c.db.exec(t.Context(), "DEALLOCATE ALL"))
	if !claimsUnflushed(t, c, one) {
		t.Error("claims are flushed after DEALLOCATE ALL")
	}
}

func TestClaimOnLibpqLeavesTheSettingsOfTheJobAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	c := s.open(t, pqQuick, config{url: s.url() + "&synchronous_commit=on&lock_timeout=7s"})
	var got string
	must(t, c.doTx(t.Context(), one, func(ctx context.Context, tx handle) error {
		return tx.scan(ctx, &got, "SELECT current_setting('synchronous_commit') || ' ' || current_setting('lock_timeout')")
	}))
	if got != "on 7s" {
		t.Errorf("got %q, want on 7s", got)
	}
}
