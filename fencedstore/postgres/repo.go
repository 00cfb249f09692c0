package postgres

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// DBTX is the interface that sqlc generates for pgx, with the methods that it
// adds for :batch and :copyfrom queries.
type DBTX interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
	Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
	QueryRow(ctx context.Context, sql string, args ...any) pgx.Row
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
	CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error)
}

// RepoOptions change a [Repo]. A nil *RepoOptions and the zero value mean the defaults.
type RepoOptions struct {
	// AllowUnfenced passes calls without a fence to the Store's DB unguarded, so that one
	// Repo serves the whole service. The DB must then implement [DBTX], as pgx's pools and
	// connections do. By default such a call is an ErrNoFence and sends nothing.
	AllowUnfenced bool
}

// Repo stands in for a pgx pool in a repository layer, or in the code that sqlc generates.
// It guards every call by the fences of its context: see [fencedstore.Tenures]. It is safe
// for concurrent use if its Store is.
//
// Each call is a transaction of its own, in one round trip. These take three: CopyFrom, a
// text of several statements, CALL, DO, ANALYZE, and option arguments of pgx such as a
// QueryExecMode. What would escape the guard is an [fencedstore.ErrInvalidArgument] before
// anything is sent: transaction control as SQL text, and commands such as VACUUM that
// cannot run in a transaction. The server refuses a COMMIT in a procedure (SQLSTATE 2D000).
// Other errors are those of [Store.SendBatch].
//
// Reads are guarded too: a stale holder gets an error instead of data. Rows report it,
// and the outcome of a query that writes, by Err after the last Next or Close; a Row
// reports both by Scan. Rows must be closed, as with pgx: they hold a connection, and
// keep a newer claim waiting. If a value cannot be read into the type that Scan is given,
// what the query wrote stays.
type Repo struct {
	store *Store
	opts  RepoOptions
}

// Repo returns the *[Repo] with default options. For a repository that calls Begin, use
// [Store.RepoWith].
func (s *Store) Repo() DBTX { return s.RepoWith(nil) }

// RepoWith returns a [Repo] on the Store's DB. opts may be nil.
func (s *Store) RepoWith(opts *RepoOptions) *Repo {
	r := &Repo{store: s}
	if opts != nil {
		r.opts = *opts
	}
	return r
}

// isHere reports whether c is the Repo's Store, or another on the same pool.
func (r *Repo) isHere(c fencedstore.Claimer) bool {
	other, ok := c.(*Store)
	if !ok {
		return false
	}
	pool, pooled := other.db.(*pgxpool.Pool)
	return other == r.store || pooled && r.store.db == DB(pool)
}

// route returns the fences of a call, or else the DB to pass it to unguarded.
func (r *Repo) route(ctx context.Context, op string) (fs fences, unguarded DBTX, err error) {
	if fs = contextFences(ctx, r.isHere); !fs.none() {
		return fs, nil, fs.begun(ctx, op)
	}
	if !r.opts.AllowUnfenced || ctx == nil {
		return fs, nil, fencedstore.ErrNoFence
	}
	unguarded, ok := r.store.db.(DBTX)
	if !ok {
		return fs, nil, invalid("AllowUnfenced", fmt.Sprintf("needs a DB that implements DBTX, and %T does not", r.store.db))
	}
	return fs, unguarded, nil
}

// Exec implements DBTX.
func (r *Repo) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	fs, unguarded, err := r.route(ctx, "exec")
	if unguarded != nil {
		return unguarded.Exec(ctx, sql, args...)
	}
	text := sqlscan.Scan(sql)
	if err := cmp.Or(err, checkAutocommit(text)); err != nil {
		return pgconn.CommandTag{}, err
	}
	return r.store.exec(ctx, fs, text, sql, args)
}

// Query implements DBTX.
func (r *Repo) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	fs, unguarded, err := r.route(ctx, "query")
	switch {
	case err != nil:
		return failedRows(err), err
	case unguarded != nil:
		return unguarded.Query(ctx, sql, args...)
	}
	rows := r.query(ctx, fs, sql, args)
	return rows, rows.err
}

// QueryRow implements DBTX.
func (r *Repo) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	fs, unguarded, err := r.route(ctx, "query")
	switch {
	case err != nil:
		return row{failedRows(err)}
	case unguarded != nil:
		return unguarded.QueryRow(ctx, sql, args...)
	}
	return row{r.query(ctx, fs, sql, args)}
}

func (r *Repo) query(ctx context.Context, fs fences, sql string, args []any) *rows {
	text := sqlscan.Scan(sql)
	if err := checkAutocommit(text); err != nil {
		return failedRows(err)
	}
	if text.Statements == 0 {
		return failedRows(invalid("sql", "has no statement"))
	}
	if !fitsBatch(text, args) {
		return r.queryInTx(ctx, fs, sql, args)
	}
	res := r.store.send(ctx, "query", fs, []*pgx.QueuedQuery{{SQL: sql, Arguments: args}})
	var rows *rows
	defer func() {
		if rows == nil { // a tracer panicked
			res.abandon()
		}
	}()
	rows = res.query()
	rows.end = res.Close
	if rows.err != nil {
		rows.Close()
	}
	return rows
}

// SendBatch implements DBTX. A batch that calls BeginTx begins a transaction as
// [Repo.BeginTx] does, in one more round trip; its CommitQuery is not used.
func (r *Repo) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	if b == nil {
		b = &pgx.Batch{}
	}
	fs, unguarded, err := r.route(ctx, "batch")
	switch {
	case err != nil:
		return pgx.FailedBatchResults(b, err)
	case beginsTx(b):
		return r.beginBatch(ctx, fs, b)
	case unguarded != nil:
		return unguarded.SendBatch(ctx, b)
	}
	switch mayCommit, err := checkBatch(b.QueuedQueries); {
	case err != nil:
		return pgx.FailedBatchResults(b, err)
	case mayCommit != "":
		return r.batchInTx(ctx, fs, b)
	}
	return r.store.send(ctx, "batch", fs, b.QueuedQueries)
}

// CopyFrom implements DBTX.
func (r *Repo) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	fs, unguarded, err := r.route(ctx, "begin")
	switch {
	case err != nil:
		return 0, err
	case unguarded != nil:
		return unguarded.CopyFrom(ctx, table, columns, src)
	}
	return resultInTx(ctx, r.store, fs, func(tx pgx.Tx) (int64, error) { return tx.CopyFrom(ctx, table, columns, src) })
}
