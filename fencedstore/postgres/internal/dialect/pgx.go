package dialect

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

var isolationLevels = map[sql.IsolationLevel]pgx.TxIsoLevel{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: pgx.ReadUncommitted,
	sql.LevelReadCommitted:   pgx.ReadCommitted,
	sql.LevelRepeatableRead:  pgx.RepeatableRead,
	sql.LevelSerializable:    pgx.Serializable,
}

// openBatched sends BEGIN and the guard as one batch of pgx. It leaves other isolation levels, and
// broken connections, to the driver.
func (s *session) openBatched(conn *pgx.Conn, byDriver openFunc) openFunc {
	return func(ctx context.Context, opts sqlwrap.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		level, known := isolationLevels[sql.IsolationLevel(opts.Isolation)]
		if !known || conn.IsClosed() {
			return byDriver(ctx, opts, opening)
		}
		if opts.Claim != nil {
			b := pgxconn.ClaimThenBegin(pgsql.Statement(*opts.Claim), pgx.TxOptions{IsoLevel: level})
			pgxconn.Queue(b, opening...)
			inner, err := pgxconn.BeginAfterClaim(ctx, conn, conn, b)
			return pgxTx{ctx, inner}, err
		}
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{IsoLevel: level})
		pgxconn.Queue(b, opening...)
		inner, err := pgxconn.Begin(ctx, conn, b)
		if opts.Implicit {
			return implicitTx{pgxTx{ctx, inner}, s.conn}, err
		}
		return pgxTx{ctx, inner}, err
	}
}

// pgxTx is a driver.Tx.
type pgxTx struct {
	ctx context.Context
	tx  pgx.Tx
}

// Commit implements driver.Tx.
func (t pgxTx) Commit() error { return t.tx.Commit(t.ctx) }

// Rollback implements driver.Tx.
func (t pgxTx) Rollback() error { return t.tx.Rollback(t.ctx) }

// implicitTx is the transaction around a lone statement.
type implicitTx struct {
	pgxTx
	conn *sqlwrap.Conn
}

// Rollback implements driver.Tx. After the context has ended, pgx's own would close the connection.
func (t implicitTx) Rollback() error { return t.conn.Finish(t.ctx, "rollback") }
