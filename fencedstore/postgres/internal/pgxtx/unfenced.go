package pgxtx

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// unfencedDB forwards calls to db without adding a guard. If a protected table refuses a write for
// lack of a fence, it turns the server's error into an ErrNoFence.
type unfencedDB struct{ db DBTX }

// Exec implements DBTX.
func (u unfencedDB) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	tag, err := u.db.Exec(ctx, sql, args...)
	return tag, pgerr.AsUnfencedError(err)
}

// Query implements DBTX.
func (u unfencedDB) Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	return asUnfencedRows(u.db.Query(ctx, sql, args...))
}

// QueryRow implements DBTX.
func (u unfencedDB) QueryRow(ctx context.Context, sql string, args ...any) pgx.Row {
	return unfencedRow{u.db.QueryRow(ctx, sql, args...)}
}

// SendBatch implements DBTX.
func (u unfencedDB) SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults {
	return unfencedResults{u.db.SendBatch(ctx, b)}
}

// CopyFrom implements DBTX.
func (u unfencedDB) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, src pgx.CopyFromSource) (int64, error) {
	n, err := u.db.CopyFrom(ctx, table, columns, src)
	return n, pgerr.AsUnfencedError(err)
}

type unfencedRows struct{ pgx.Rows }

func asUnfencedRows(rows pgx.Rows, err error) (pgx.Rows, error) {
	if rows != nil {
		rows = unfencedRows{rows}
	}
	return rows, pgerr.AsUnfencedError(err)
}

// Err implements pgx.Rows.
func (r unfencedRows) Err() error { return pgerr.AsUnfencedError(r.Rows.Err()) }

type unfencedRow struct{ pgx.Row }

// Scan implements pgx.Row.
func (r unfencedRow) Scan(dest ...any) error { return pgerr.AsUnfencedError(r.Row.Scan(dest...)) }

type unfencedResults struct{ pgx.BatchResults }

// Exec implements pgx.BatchResults.
func (r unfencedResults) Exec() (pgconn.CommandTag, error) {
	tag, err := r.BatchResults.Exec()
	return tag, pgerr.AsUnfencedError(err)
}

// Query implements pgx.BatchResults.
func (r unfencedResults) Query() (pgx.Rows, error) { return asUnfencedRows(r.BatchResults.Query()) }

// QueryRow implements pgx.BatchResults.
func (r unfencedResults) QueryRow() pgx.Row { return unfencedRow{r.BatchResults.QueryRow()} }

// Close implements pgx.BatchResults.
func (r unfencedResults) Close() error { return pgerr.AsUnfencedError(r.BatchResults.Close()) }
