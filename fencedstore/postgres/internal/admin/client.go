package admin

import (
	"context"
	"encoding/json"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// Client is a database behind pgx or database/sql. Its statements are not guarded, whatever
// fences their context carries. Callers have checked that the context is not nil.
type Client interface {
	querier
	// acquire takes one connection. An error means that nothing was sent.
	acquire(ctx context.Context) (conn, error)
}

type querier interface {
	// query runs st, and calls the callback once per row. It reads the server's whole reply.
	query(ctx context.Context, st pgsql.Statement, each func(row) error) error
}

type conn interface {
	querier
	// commit runs st in a READ COMMITTED transaction, scans its single row, and commits. It retries
	// on another connection if the session is read-only. If sent is true, the transaction may have
	// committed despite an error.
	commit(ctx context.Context, st pgsql.Statement, dest ...any) (sent bool, err error)
	// sent reports whether a query that failed may have reached the server.
	sent() bool
	release()
}

type row interface{ Scan(dest ...any) error }

// queryRow runs st and scans the result into dest. st must return exactly one row.
func queryRow(ctx context.Context, q querier, st pgsql.Statement, dest ...any) error {
	return q.query(ctx, st, func(r row) error { return r.Scan(dest...) })
}

// queryAll scans all rows of st.
func queryAll[T any](ctx context.Context, q querier, st pgsql.Statement, scan func(row, *T) error) ([]T, error) {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, err
	}
	all := []T{}
	err := q.query(ctx, st, func(r row) error {
		all = append(all, *new(T))
		return scan(r, &all[len(all)-1])
	})
	if err != nil {
		return nil, err
	}
	return all, nil
}

// scanJSON decodes a row with a single JSON column. Queries return lists as JSON because some
// drivers cannot scan Postgres arrays.
func scanJSON[T any](r row, dest *T) error {
	var text string
	if err := r.Scan(&text); err != nil {
		return err
	}
	return json.Unmarshal([]byte(text), dest)
}

// acquire takes one connection of db, unless ctx is nil or has ended.
func acquire(ctx context.Context, db Client) (conn, error) {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, err
	}
	return db.acquire(ctx)
}
