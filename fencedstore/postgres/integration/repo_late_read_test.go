package integration_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

// cancelingHandler sends pgx's cancel requests, and tells a test when a watched context has ended.
type cancelingHandler struct {
	*pgconn.CancelRequestContextWatcherHandler

	ended chan<- struct{}
}

func (h cancelingHandler) HandleCancel(ctx context.Context) {
	h.CancelRequestContextWatcherHandler.HandleCancel(ctx)
	h.ended <- struct{}{}
}

// The caller sends a write, cancels the context, and then reads the result. Normally that succeeds.
// After the grace, a pool's own cancel request can have interrupted the wait for a standby. A bare
// pool repeats that wait. Behind a wrapper, the result must be ErrUnknownOutcome.
func TestLateReadOfAWrite(t *testing.T) {
	t.Parallel()
	pgtest.EachConstructor(t, testLateReadOfAWrite)
}

func testLateReadOfAWrite(t *testing.T, open pgtest.OpenFunc) {
	t.Helper()
	url := pgtest.Database(t)
	graceEnded := make(chan struct{}, 1)
	sendsCancelRequests := func(c *pgxpool.Config) {
		c.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			return cancelingHandler{&pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: pgtest.Within}, graceEnded}
		}
	}
	plain := open(t, url)
	cancelling := open(t, url, sendsCancelRequests)
	f := pgtest.Claim(t, pgtest.NewStore(t, plain, nil), "r", 1)

	for name, c := range map[string]struct {
		db         postgres.DB
		afterGrace bool
		want       error
	}{
		"bare":                          {db: plain},
		"wrapped":                       {db: wrapped{plain}},
		"bare, with cancel requests":    {db: cancelling},
		"wrapped, with cancel requests": {db: wrapped{cancelling}},
		"bare, after the grace":         {db: cancelling, afterGrace: true},
		"wrapped, after the grace":      {db: wrapped{cancelling}, afterGrace: true, want: fencedstore.ErrUnknownOutcome},
	} {
		repo := pgtest.NewStore(t, c.db, nil).RepoWith(nil)
		for call, send := range map[string]func(ctx context.Context, key []byte) (read func() error){
			"QueryRow": func(ctx context.Context, key []byte) func() error {
				row := repo.QueryRow(ctx, pgtest.UpsertSQL+" returning 1", key, []byte("v"))
				return func() error { return row.Scan(new(int)) }
			},
			"SendBatch": func(ctx context.Context, key []byte) func() error {
				b := &pgx.Batch{}
				b.Queue(pgtest.UpsertSQL, key, []byte("v"))
				return repo.SendBatch(ctx, b).Close
			},
		} {
			key := name + ": " + call
			ctx, cancel := context.WithCancel(fencedstore.NewContext(t.Context(), f))
			read := send(ctx, []byte(key))
			cancel()
			if c.afterGrace {
				<-graceEnded
			}
			if err := read(); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", key, err, c.want)
			}
			if pgtest.Value(t, plain, key) != "v" {
				t.Errorf("%s: nothing was committed", key)
			}
			select {
			case <-graceEnded: // pgx can watch the ended context again, and the next call must not take that for its own grace
			default:
			}
		}
	}
}

// The store repeats its cancel request until the grace ends, so the last one can outlast the grace.
func TestLateReadWaitsForTheLastCancelRequest(t *testing.T) {
	t.Parallel()
	graceEnded := make(chan struct{}, 2)
	delivered := make(chan struct{})
	var isSent atomic.Bool
	pool := pgtest.OpenPool(t, pgtest.Database(t), func(c *pgxpool.Config) {
		c.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			silent := &pgconn.CancelRequestContextWatcherHandler{Conn: conn, CancelRequestDelay: pgtest.Within, DeadlineDelay: pgtest.Within}
			return cancelingHandler{silent, graceEnded}
		}
		c.ConnConfig.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if isSent.Load() { // each further dial is that of a cancel request
				<-delivered
			}
			return new(net.Dialer).DialContext(ctx, network, addr)
		}
	})
	store := pgtest.NewStore(t, pool, nil)
	ctx, cancel := context.WithCancel(fencedstore.NewContext(t.Context(), pgtest.Claim(t, store, "r", 1)))
	row := store.RepoWith(nil).QueryRow(ctx, pgtest.UpsertSQL+" returning 1", []byte("k"), []byte("v"))
	isSent.Store(true)
	cancel()
	<-graceEnded
	time.AfterFunc(50*time.Millisecond, func() { close(delivered) })
	if err := row.Scan(new(int)); err != nil {
		t.Errorf("got %v, want a success", err)
	}
}
