// Package protect runs the statements that add triggers to the caller's tables, or remove them.
// The triggers themselves are in package migrations. Their tests are the protect*_test.go files of
// package postgres.
package protect

import (
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// Execer is a pool, a connection or a transaction.
type Execer interface {
	Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
}

// beginner is a connection or a pool, and no transaction.
type beginner interface {
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

// Alter runs st, which changes a table. The statement refuses an isolation level at which it would
// not see what it waited for. It then gets a READ COMMITTED transaction of its own, unless db is a
// transaction of the caller's.
func Alter(ctx context.Context, db Execer, call pgerr.Call, st pgsql.Statement) error {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return call.Wrap(ctx, err)
	}
	if pool, ok := db.(*pgxpool.Pool); ok { // without a connection nothing is sent
		conn, err := pool.Acquire(ctx)
		if err != nil {
			return call.Wrap(ctx, err)
		}
		defer conn.Release()
		db = conn
	}
	_, inTx := db.(pgx.Tx) // whose commit is the caller's
	_, err := db.Exec(ctx, st.SQL, st.Args...)
	if own, ok := db.(beginner); ok && pgerr.HasCode(err, pgerr.CodeIsolation) { // nothing was done
		err = pgx.BeginTxFunc(ctx, own, pgx.TxOptions{IsoLevel: pgx.ReadCommitted}, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, st.SQL, st.Args...)
			return err
		})
	}
	if err == nil && !inTx {
		err = pgxconn.CheckLate(ctx, pgxconn.FromDriver(db))
	}
	return call.WrapCommit(ctx, err, !inTx)
}

// LacksFunction reports whether err of [Alter] says that the function or its schema is missing. A
// table name with an unknown schema has the same SQLSTATE, so the server's text has to name ours.
func LacksFunction(err error) bool {
	pg, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (pg.Code == pgerr.CodeNoFunction || pg.Code == pgerr.CodeNoSchema) && strings.Contains(pg.Message, "fencedstore")
}
