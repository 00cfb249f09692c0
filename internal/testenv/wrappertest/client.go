package wrappertest

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

// Handle is a common API for running statements on a Repo, a sql.DB, or a transaction of either.
type Handle struct {
	Exec  func(ctx context.Context, sql string, args ...any) error
	Scan  func(ctx context.Context, sql string, dest any) error
	begin func(ctx context.Context, opts sql.TxOptions) (Handle, error)

	// each calls fn with the first column of every row.
	each func(ctx context.Context, sql string, fn func(id int64) error) error
	// batch and nest are nil for database/sql. nest begins a nested transaction.
	batch func(ctx context.Context, statements ...string) error
	nest  func(ctx context.Context) (pgx.Tx, error)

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
		each: func(ctx context.Context, sql string, fn func(id int64) error) error {
			rows, err := db.Query(ctx, sql)
			if err != nil {
				return err
			}
			defer rows.Close()
			return eachRow(rows, len(rows.FieldDescriptions()), fn)
		},
		batch: func(ctx context.Context, statements ...string) error {
			return db.SendBatch(ctx, batchOf(statements)).Close()
		},
	}
}

func batchOf(statements []string) *pgx.Batch {
	b := &pgx.Batch{}
	for _, statement := range statements {
		b.Queue(statement)
	}
	return b
}

// rowReader is a *sql.Rows or a pgx.Rows.
type rowReader interface {
	Next() bool
	Scan(dest ...any) error
	Err() error
}

func eachRow(rows rowReader, columns int, fn func(id int64) error) error {
	var id int64
	dest := []any{&id}
	for len(dest) < columns {
		dest = append(dest, new(any))
	}
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			return err
		}
		if err := fn(id); err != nil {
			return err
		}
	}
	return rows.Err()
}

func pgxOptions(opts sql.TxOptions) (o pgx.TxOptions) {
	if opts.Isolation != sql.LevelDefault {
		o.IsoLevel = pgx.TxIsoLevel(strings.ToLower(opts.Isolation.String()))
	}
	if opts.ReadOnly {
		o.AccessMode = pgx.ReadOnly
	}
	return o
}

type pgxPoolLike interface {
	fencedpg.DBTX
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

func pgxHandle(db pgxPoolLike) Handle {
	h := pgxStatements(db)
	h.begin = func(ctx context.Context, opts sql.TxOptions) (Handle, error) {
		tx, err := db.BeginTx(ctx, pgxOptions(opts))
		in := pgxStatements(tx)
		in.nest = func(ctx context.Context) (pgx.Tx, error) { return tx.Begin(ctx) }
		in.commit, in.rollback = func() error { return tx.Commit(ctx) }, func() error { return tx.Rollback(ctx) }
		return in, err
	}
	return h
}

// sqlQuerier is a *sql.DB, a *sql.Conn or a *sql.Tx.
type sqlQuerier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func sqlStatements(db sqlQuerier) Handle {
	return Handle{
		Exec: func(ctx context.Context, sql string, args ...any) error {
			return errorOf(db.ExecContext(ctx, sql, args...))
		},
		Scan: func(ctx context.Context, sql string, dest any) error { return db.QueryRowContext(ctx, sql).Scan(dest) },
		each: func(ctx context.Context, sql string, fn func(id int64) error) error {
			rows, err := db.QueryContext(ctx, sql) //nolint:rowserrcheck // eachRow does
			if err != nil {
				return err
			}
			defer func() { _ = rows.Close() }()
			columns, _ := rows.Columns()
			return eachRow(rows, len(columns), fn)
		},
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

// InTx begins a transaction with ctx, and calls fn. It commits if fn returns nil, and otherwise
// rolls back.
func (h Handle) InTx(ctx context.Context, fn func(tx Handle) error) error {
	return h.inTxOptions(ctx, sql.TxOptions{}, fn)
}

func (h Handle) inTxOptions(ctx context.Context, opts sql.TxOptions, fn func(tx Handle) error) error {
	tx, err := h.begin(ctx, opts)
	if err != nil {
		return err
	}
	defer func() { _ = tx.rollback() }()
	if err := fn(tx); err != nil {
		return err
	}
	return tx.commit()
}

// Client gives a test access to a database through one of the wrappers under test.
type Client struct {
	Handle
	T      *testing.T
	Driver Driver
	URL    string
	DB     *sql.DB // nil for a Repo
	Store  fencedstore.Claimer
}

// Open returns a Client for the database at url, and closes its connections when the test ends. If
// strict is true, the wrapper refuses calls without a fence.
func Open(t *testing.T, d Driver, url string, strict bool) Client {
	t.Helper()
	if d.isRepo() {
		store := newStore(t, d, url, nil)
		return Client{pgxHandle(store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: !strict})), t, d, url, nil, store}
	}
	db, store := openWrapped(t, d, url, strict)
	return Client{sqlHandle(db), t, d, url, db, store}
}

// with opens the database of w again, with options and with params added to its URL.
func (w Client) with(params string, opts fencedpg.Options) Client {
	w.T.Helper()
	w.URL += params
	if w.Driver.isRepo() {
		store := newStore(w.T, w.Driver, w.URL, &opts)
		w.Handle, w.Store = pgxHandle(store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})), store
		return w
	}
	db, err := fencedpg.OpenSQL(w.Driver.Name, w.URL, &fencedpg.ConnectorOptions{IdleTimeout: opts.IdleTimeout})
	check(w.T, err)
	w.T.Cleanup(func() { _ = db.Close() })
	store, err := fencedpg.NewSQL(db, &opts)
	check(w.T, err)
	w.Handle, w.DB, w.Store = sqlHandle(db), db, store
	return w
}

// subtest runs test on the same database, before it returns.
func (w Client) subtest(name string, test func(w Client)) {
	w.T.Run(name, func(t *testing.T) {
		sub := w
		sub.T = t
		test(sub)
	})
}

// deadline returns a context for calls that hang if the wrapper is wrong.
func (w Client) deadline() context.Context { return w.withDeadline(w.T.Context()) }

// withDeadline gives one step of a test a deadline of its own.
func (w Client) withDeadline(ctx context.Context) context.Context {
	ctx, cancel := context.WithTimeout(ctx, within)
	w.T.Cleanup(cancel)
	return ctx
}

// within bounds every wait.
const within = 20 * time.Second

// mustBegin begins a transaction that ends with the test at the latest.
func (w Client) mustBegin(ctx context.Context, opts sql.TxOptions) Handle {
	w.T.Helper()
	tx, err := w.begin(ctx, opts)
	check(w.T, err)
	w.T.Cleanup(func() { _ = tx.rollback() })
	return tx
}

// Bare returns a Client on the same database and driver, without the wrapper. It keeps the Store.
func (w Client) Bare() Client {
	w.T.Helper()
	if w.Driver.isRepo() {
		w.Handle = pgxHandle(openPool(w.T, w.Driver, w.URL))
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

func (w Client) resetBalance() {
	w.T.Helper()
	check(w.T, w.Exec(w.T.Context(), "UPDATE account SET balance = 100 WHERE id = 7"))
}
