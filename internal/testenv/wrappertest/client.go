package wrappertest

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// Handle is a Repo or a wrapped sql.DB, or a transaction of one.
type Handle struct {
	Exec  func(ctx context.Context, sql string, args ...any) error
	Scan  func(ctx context.Context, sql string, dest any) error
	begin func(ctx context.Context, opts sql.TxOptions) (Handle, error)

	commit, rollback func() error
}

func errorOf[T any](_ T, err error) error { return err }

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func pgxStatements(db fencedpg.DBTX) Handle {
	return Handle{
		Exec: func(ctx context.Context, sql string, args ...any) error { return errorOf(db.Exec(ctx, sql, args...)) },
		Scan: func(ctx context.Context, sql string, dest any) error { return db.QueryRow(ctx, sql).Scan(dest) },
	}
}

type pgxPoolLike interface {
	fencedpg.DBTX
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

func pgxHandle(db pgxPoolLike) Handle {
	h := pgxStatements(db)
	h.begin = func(ctx context.Context, opts sql.TxOptions) (Handle, error) {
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

// sqlQuerier is a *sql.DB, a *sql.Conn or a *sql.Tx.
type sqlQuerier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func sqlStatements(db sqlQuerier) Handle {
	return Handle{
		Exec: func(ctx context.Context, sql string, args ...any) error {
			return errorOf(db.ExecContext(ctx, sql, args...))
		},
		Scan: func(ctx context.Context, sql string, dest any) error { return db.QueryRowContext(ctx, sql).Scan(dest) },
	}
}

func sqlHandle(db *sql.DB) Handle {
	h := sqlStatements(db)
	h.begin = func(ctx context.Context, opts sql.TxOptions) (Handle, error) {
		tx, err := db.BeginTx(ctx, &opts)
		in := sqlStatements(tx)
		in.commit, in.rollback = tx.Commit, tx.Rollback
		return in, err
	}
	return h
}

// InTx runs fn in a transaction of ctx.
func (h Handle) InTx(ctx context.Context, fn func(tx Handle) error) error {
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

// Client is a database behind one of the wrappers.
type Client struct {
	Handle
	T      *testing.T
	Driver Driver
	URL    string
	DB     *sql.DB // nil for a Repo
	Store  fencedstore.Claimer
}

// Open wraps the database at url until the test ends. If strict, calls without a fence are refused.
func Open(t *testing.T, d Driver, url string, strict bool) Client {
	t.Helper()
	if d == Repo {
		store := newStore(t, url, nil)
		return Client{pgxHandle(store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: !strict})), t, d, url, nil, store}
	}
	db, store := openWrapped(t, d, url, strict)
	return Client{sqlHandle(db), t, d, url, db, store}
}

// Bare returns a Client on the same database and driver, without the wrapper. It keeps the Store.
func (w Client) Bare() Client {
	w.T.Helper()
	if w.Driver == Repo {
		w.Handle = pgxHandle(openPool(w.T, w.URL))
		return w
	}
	w.DB = openSQL(w.T, w.Driver, w.URL)
	w.Handle = sqlHandle(w.DB)
	return w
}

func openWrapped(tb testing.TB, d Driver, url string, strict bool) (*sql.DB, *fencedpg.SQLStore) {
	tb.Helper()
	db, err := fencedpg.OpenSQL(d.Name, url, &fencedpg.ConnectorOptions{Strict: strict})
	check(tb, err)
	tb.Cleanup(func() { _ = db.Close() })
	store, err := fencedpg.NewSQL(db, nil)
	check(tb, err)
	return db, store
}

// Hold claims a fence and adds it to ctx.
func (w Client) Hold(ctx context.Context, resource string, id int64) context.Context {
	w.T.Helper()
	f := fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}
	check(w.T, w.Store.Claim(ctx, f))
	return fencedstore.NewContext(ctx, f)
}

// Want fails the test unless got matches want.
func (w Client) Want(what string, got, want error) {
	w.T.Helper()
	if !errors.Is(got, want) {
		w.T.Errorf("%s: got %v, want %v", what, got, want)
	}
}

// Statements on account 7.
const (
	PayOne      = "UPDATE account SET balance = balance - 1 WHERE id = 7"
	ReadBalance = "SELECT balance FROM account WHERE id = 7"
)

// WantBalance fails the test unless account 7 has this balance.
func (w Client) WantBalance(want int64) {
	w.T.Helper()
	var got int64
	if err := w.Scan(w.T.Context(), ReadBalance, &got); err != nil || got != want {
		w.T.Errorf("got a balance of %d, %v, want %d", got, err, want)
	}
}
