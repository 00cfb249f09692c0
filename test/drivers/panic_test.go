package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// tripwire is a pgx tracer. Once armed, it panics at the next statement that contains w.text.
type tripwire struct {
	text  string
	armed atomic.Bool
}

func (w *tripwire) see(statement string) {
	if strings.Contains(statement, w.text) && w.armed.Swap(false) {
		panic("tracer")
	}
}

func (w *tripwire) TraceQueryStart(ctx context.Context, _ *pgx.Conn, data pgx.TraceQueryStartData) context.Context {
	w.see(data.SQL)
	return ctx
}

func (w *tripwire) TraceBatchQuery(_ context.Context, _ *pgx.Conn, data pgx.TraceBatchQueryData) {
	w.see(data.SQL)
}

func (*tripwire) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (*tripwire) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
func (*tripwire) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func TestPanicBelowDatabaseSQLEndsTheCallAndSparesTheNext(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ call, panicsAt string }{
		{"DoTx", "fencedstore.claim"},
		{"DoTx", "SELECT 42"},
		{"DoTx", "commit"},
		{"Do", "fencedstore.guard"},
		{"Forget", ""},
		{"Evict", ""},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			t.Parallel()
			tracer := &tripwire{text: c.panicsAt}
			opts := stdlib.Options2{Connection: pgx.ConnectOptions2{Tracer: tracer}}
			connector, err := fencedpg.NewConnector(stdlib.GetConnector2(database(t), opts), nil)
			check(t, err)
			db := sql.OpenDB(connector)
			t.Cleanup(func() { _ = db.Close() })
			store, err := fencedpg.NewSQL(db, &fencedpg.Options{EvictAfter: time.Millisecond})
			check(t, err)
			server := locktest.Start(t)
			locker := server.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})

			ctx := t.Context()
			inTx := func(ctx context.Context, tx *sql.Tx) error {
				return tx.QueryRowContext(ctx, "SELECT 42").Scan(new(int))
			}
			onDB := func(ctx context.Context, _ fencedstore.Fence) error {
				return errorOf(db.ExecContext(ctx, "SELECT 42"))
			}
			calls := map[string]func() error{
				"DoTx":   func() error { return fencedlock.DoTx(ctx, locker, store, []string{"r"}, nil, inTx) },
				"Do":     func() error { return locker.Do(ctx, "r", nil, onDB) },
				"Forget": func() error { return errorOf(store.Forget(ctx, time.Hour, nil)) },
				"Evict":  func() error { return errorOf(store.Evict(ctx, "r")) },
			}
			// Use the store once first. Only then does DoTx send its claim together with BEGIN.
			check(t, calls["Do"]())

			tracer.armed.Store(true)
			panicked := make(chan any, 1)
			go func() { panicked <- testenv.PanicOf(func() { _ = calls[c.call]() }) }()
			testenv.Eventually(t, 20*time.Second, "the call ends", func() bool { return len(panicked) > 0 })
			if got := <-panicked; got != "tracer" || server.Held("r") {
				t.Errorf("got the panic %v and held=%v, want the tracer's and a free name", got, server.Held("r"))
			}
			check(t, calls["Do"]())
		})
	}
}

// pgdriver honors a context's deadline, but ignores its cancellation. So fenced must check the
// context itself before COMMIT.
func TestCancelledClaimOnPgdriverIsNotCommitted(t *testing.T) {
	t.Parallel()
	server := testenv.NewPostgres(t)
	check(t, testdb.MigrateAndRun(server.DirectURL("postgres"), time.Minute, "ALTER DATABASE postgres SET default_transaction_isolation = serializable"))
	store, err := fencedpg.NewSQL(openWrapped(t, "pg", server.URL("postgres")), nil)
	check(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	server.Proxy.OnRequest(func(request []byte) {
		if strings.Contains(string(request), "BEGIN") {
			cancel()
		}
	})
	err = store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"})
	marks := server.Do(t, "postgres", "SELECT 1 FROM fencedstore.fence")
	if !errors.Is(err, context.Canceled) || len(marks) != 0 {
		t.Errorf("got %v and %d marks, want the cancellation and none", err, len(marks))
	}
}
