package pgtest

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Exec runs a statement that must succeed.
func Exec(tb testing.TB, pool *pgxpool.Pool, query string) {
	tb.Helper()
	if _, err := pool.Exec(tb.Context(), query); err != nil {
		tb.Fatal(err)
	}
}

// ExecTx runs a statement in tx and returns its error.
func ExecTx(tb testing.TB, tx pgx.Tx, query string) error {
	tb.Helper()
	_, err := tx.Exec(tb.Context(), query)
	return err
}

// Script sends several statements as psql does, in a session of their own. A transaction
// that they leave open is rolled back when it returns: Close does not wait for that.
func Script(ctx context.Context, pool *pgxpool.Pool, query string) error {
	conn, err := pgconn.ConnectConfig(ctx, &pool.Config().ConnConfig.Config)
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, query).ReadAll()
	if conn.TxStatus() != 'I' {
		_, rolledBack := conn.Exec(ctx, "rollback").ReadAll()
		err = errors.Join(err, rolledBack)
	}
	return errors.Join(err, conn.Close(ctx))
}

// MustScript is [Script] for statements that must succeed.
func MustScript(tb testing.TB, pool *pgxpool.Pool, query string) {
	tb.Helper()
	if err := Script(tb.Context(), pool, query); err != nil {
		tb.Fatal(err)
	}
}

// Attempt is a script that a client may try. It is an alias so that vet accepts unkeyed rows.
type Attempt = struct {
	What, SQL string
	Want      string // the SQLSTATE, "" for success
}

// Try runs each attempt by [Script], and checks its SQLSTATE.
func Try(t *testing.T, as *pgxpool.Pool, attempts []Attempt) {
	t.Helper()
	for _, a := range attempts {
		err := Script(t.Context(), as, a.SQL)
		if got := SQLState(t, err); got != a.Want {
			t.Errorf("%s: got %q (%v), want %q", a.What, got, err, a.Want)
		}
	}
}

// BatchOf returns a batch of statements without arguments.
func BatchOf(statements ...string) *pgx.Batch {
	b := &pgx.Batch{}
	for _, sql := range statements {
		b.Queue(sql)
	}
	return b
}

// Noop is for transactions of which only the guard matters.
func Noop(pgx.Tx) error { return nil }
