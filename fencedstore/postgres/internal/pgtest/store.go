package pgtest

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// NewStore is postgres.New, and ends the test if that fails.
func NewStore(tb testing.TB, db postgres.DB, opts *postgres.Options) *postgres.Store {
	tb.Helper()
	s, err := postgres.New(db, opts)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// SetUp returns a Store and its pool, on a migrated database of the test's own.
func SetUp(tb testing.TB) (*postgres.Store, *pgxpool.Pool) {
	tb.Helper()
	pool := OpenPool(tb, Database(tb))
	return NewStore(tb, pool, nil), pool
}

// NewFence returns a fence with a fresh holder.
func NewFence(resource string, id int64) fencedstore.Fence {
	return fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}
}

// Claim claims and returns a fence with a fresh holder.
func Claim(tb testing.TB, s *postgres.Store, resource string, id int64) fencedstore.Fence {
	tb.Helper()
	f := NewFence(resource, id)
	if err := s.Claim(tb.Context(), f); err != nil {
		tb.Fatal(err)
	}
	return f
}

// LargeSet is a number of fences that exceeds the lock table of a default server.
const LargeSet = 10_000

// NewFences returns fences for the n resources prefix+"0", prefix+"1" and so on.
func NewFences(prefix string, n int, id int64) []fencedstore.Fence {
	fs := make([]fencedstore.Fence, n)
	for i := range fs {
		fs[i] = NewFence(prefix+strconv.Itoa(i), id)
	}
	return fs
}

// LeaseContext returns the context of a holder whose lease is always renewed.
func LeaseContext(ctx context.Context, f fencedstore.Fence) context.Context {
	return fencedstore.NewLeaseContext(ctx, f, func() time.Duration { return 20 * time.Millisecond })
}

// AgeClaims makes every claim so far two days old.
func AgeClaims(tb testing.TB, pool *pgxpool.Pool) {
	tb.Helper()
	Exec(tb, pool, "update fencedstore.fence set claimed_at = claimed_at - interval '2 days'")
}

// BeginGuarded returns a transaction guarded by f. It stays open until the test ends at the latest.
func BeginGuarded(tb testing.TB, pool *pgxpool.Pool, f fencedstore.Fence) pgx.Tx {
	tb.Helper()
	tx, err := pool.Begin(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = tx.Rollback(context.WithoutCancel(tb.Context())) })
	if err := postgres.Guard(tb.Context(), tx, f); err != nil {
		tb.Fatal(err)
	}
	return tx
}

// Calls returns the calls that may have an unknown outcome, by their name in the error.
func Calls(ctx context.Context, s *postgres.Store, f fencedstore.Fence) map[string]func() error {
	ctx = fencedstore.NewContext(ctx, f)
	return map[string]func() error{
		"claim": func() error { return s.Claim(ctx, f) },
		"exec":  func() error { _, err := s.Exec(ctx, f, "select 1"); return err },
		"batch": func() error { b := &pgx.Batch{}; b.Queue("select 1"); return s.SendBatch(ctx, f, b) },
		"query": func() error { var n int; return s.RepoWith(nil).QueryRow(ctx, "select 1").Scan(&n) },
	}
}

// DecodeResource is the inverse of the documented encoding of resource names.
func DecodeResource(tb testing.TB, text string) string {
	tb.Helper()
	var b strings.Builder
	for text != "" {
		before, after, found := strings.Cut(text, `\`)
		b.WriteString(before)
		text = after
		switch {
		case !found:
		case strings.HasPrefix(after, `\`):
			b.WriteByte('\\')
			text = after[1:]
		case strings.HasPrefix(after, "x"):
			c, err := strconv.ParseUint(after[1:3], 16, 8)
			if err != nil {
				tb.Fatal(err)
			}
			b.WriteByte(byte(c))
			text = after[3:]
		default:
			tb.Fatalf("a lone backslash in %q", text)
		}
	}
	return b.String()
}

// UnusedDB is a database that nothing may be sent to.
type UnusedDB struct{ TB testing.TB }

// BeginTx fails the test.
func (u UnusedDB) BeginTx(context.Context, pgx.TxOptions) (pgx.Tx, error) {
	u.TB.Error("BeginTx was called")
	return nil, ErrCallback
}

// SendBatch fails the test.
func (u UnusedDB) SendBatch(_ context.Context, b *pgx.Batch) pgx.BatchResults {
	u.TB.Error("SendBatch was called")
	return pgx.FailedBatchResults(b, ErrCallback)
}
