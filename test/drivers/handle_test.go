package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	_ "github.com/uptrace/bun/driver/pgdriver" // the driver "pg"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/test/drivers/sqlc/stddb"
)

// sqlDrivers are pgx, lib/pq and bun's pgdriver.
var sqlDrivers = []string{"pgx", "postgres", "pg"}

// handle is a Repo or a wrapped sql.DB, or a transaction of one.
type handle struct {
	exec  func(ctx context.Context, sql string, args ...any) error
	scan  func(ctx context.Context, sql string, dest any) error
	begin func(ctx context.Context, opts sql.TxOptions) (handle, error)

	commit, rollback func() error
}

func errorOf[T any](_ T, err error) error { return err }

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func pgxStatements(db fencedpg.DBTX) handle {
	return handle{
		exec: func(ctx context.Context, sql string, args ...any) error { return errorOf(db.Exec(ctx, sql, args...)) },
		scan: func(ctx context.Context, sql string, dest any) error { return db.QueryRow(ctx, sql).Scan(dest) },
	}
}

type pgxPoolLike interface {
	fencedpg.DBTX
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

func pgxHandle(db pgxPoolLike) handle {
	h := pgxStatements(db)
	h.begin = func(ctx context.Context, opts sql.TxOptions) (handle, error) {
		var o pgx.TxOptions
		if opts.Isolation != sql.LevelDefault {
			o.IsoLevel = pgx.TxIsoLevel(strings.ToLower(opts.Isolation.String()))
		}
		if opts.ReadOnly {
			o.AccessMode = pgx.ReadOnly
		}
		tx, err := db.BeginTx(ctx, o)
		in := pgxStatements(tx)
		in.commit, in.rollback = func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }
		return in, err
	}
	return h
}

func sqlStatements(db stddb.DBTX) handle {
	return handle{
		exec: func(ctx context.Context, sql string, args ...any) error {
			return errorOf(db.ExecContext(ctx, sql, args...))
		},
		scan: func(ctx context.Context, sql string, dest any) error { return db.QueryRowContext(ctx, sql).Scan(dest) },
	}
}

func sqlHandle(db *sql.DB) handle {
	h := sqlStatements(db)
	h.begin = func(ctx context.Context, opts sql.TxOptions) (handle, error) {
		tx, err := db.BeginTx(ctx, &opts)
		in := sqlStatements(tx)
		in.commit, in.rollback = tx.Commit, tx.Rollback
		return in, err
	}
	return h
}

// inTx runs fn in a transaction of ctx.
func (h handle) inTx(ctx context.Context, fn func(tx handle) error) error {
	tx, err := h.begin(ctx, sql.TxOptions{})
	if err != nil {
		return err
	}
	defer func() { _ = tx.rollback() }()
	if err := fn(tx); err != nil {
		return err
	}
	return tx.commit()
}

// wrapped is a database behind one of the wrappers.
type wrapped struct {
	handle
	t      *testing.T
	client string // "Repo", or a driver
	url    string
	db     *sql.DB // nil for a Repo
	store  fencedstore.Claimer
}

func wrap(t *testing.T, client, url string, strict bool) wrapped {
	t.Helper()
	if client == "Repo" {
		store := newStore(t, openPool(t, url), nil)
		return wrapped{pgxHandle(store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: !strict})), t, client, url, nil, store}
	}
	db, store := openWrapped(t, client, url, strict)
	return wrapped{sqlHandle(db), t, client, url, db, store}
}

func openWrapped(tb testing.TB, driver, url string, strict bool) (*sql.DB, *fencedpg.SQLStore) {
	tb.Helper()
	db, err := fencedpg.OpenSQL(driver, url, &fencedpg.ConnectorOptions{Strict: strict})
	check(tb, err)
	tb.Cleanup(func() { _ = db.Close() })
	store, err := fencedpg.NewSQL(db, nil)
	check(tb, err)
	return db, store
}

var allClients = append([]string{"Repo"}, sqlDrivers...)

// forClients runs a test for each client, on a database of its own.
func forClients(t *testing.T, clients []string, test func(w wrapped)) {
	t.Helper()
	for _, client := range clients {
		t.Run(client, func(t *testing.T) {
			t.Parallel()
			test(wrap(t, client, database(t), false))
		})
	}
}

// hold claims a fence and adds it to ctx.
func (w wrapped) hold(ctx context.Context, resource string, id int64) context.Context {
	w.t.Helper()
	f := fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}
	check(w.t, w.store.Claim(ctx, f))
	return fencedstore.NewContext(ctx, f)
}

func (w wrapped) want(what string, got, want error) {
	w.t.Helper()
	if !errors.Is(got, want) {
		w.t.Errorf("%s: got %v, want %v", what, got, want)
	}
}

const (
	payOne      = "UPDATE account SET balance = balance - 1 WHERE id = 7"
	readBalance = "SELECT balance FROM account WHERE id = 7"
)

func (w wrapped) wantBalance(want int64) {
	w.t.Helper()
	var got int64
	if err := w.scan(w.t.Context(), readBalance, &got); err != nil || got != want {
		w.t.Errorf("got a balance of %d, %v, want %d", got, err, want)
	}
}
