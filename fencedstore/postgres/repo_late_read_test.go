package postgres_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
)

// The caller sends a write, cancels the context, and then reads the result. Normally that succeeds.
// If the pool sends cancel requests, the result must be ErrUnknownOutcome, because a cancel can
// interrupt the wait for a standby.
func TestWrappedPoolJudgesALateReadAsTheBarePool(t *testing.T) {
	t.Parallel()
	pgtest.EachConstructor(t, testWrappedPoolJudgesALateReadAsTheBarePool)
}

func testWrappedPoolJudgesALateReadAsTheBarePool(t *testing.T, open pgtest.OpenFunc) {
	t.Helper()
	url := pgtest.Database(t)
	sendsCancelRequests := func(c *pgxpool.Config) {
		c.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
			return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: pgtest.Within}
		}
	}
	plain := open(t, url)
	cancelling := open(t, url, sendsCancelRequests)
	f := pgtest.Claim(t, pgtest.NewStore(t, plain, nil), "r", 1)

	for name, c := range map[string]struct {
		db   postgres.DB
		want error
	}{
		"bare":                          {plain, nil},
		"wrapped":                       {wrapped{plain}, nil},
		"bare, with cancel requests":    {cancelling, fencedstore.ErrUnknownOutcome},
		"wrapped, with cancel requests": {wrapped{cancelling}, fencedstore.ErrUnknownOutcome},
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
			if err := read(); !errors.Is(err, c.want) {
				t.Errorf("%s: got %v, want %v", key, err, c.want)
			}
			if pgtest.Value(t, plain, key) != "v" {
				t.Errorf("%s: nothing was committed", key)
			}
		}
	}
}
