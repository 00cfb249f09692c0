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

// openBatched returns an openFunc that sends BEGIN and the guard in one pgx batch. It falls back to
// byDriver if conn is closed, or if the isolation level is not in isolationLevels.
func (s *session) openBatched(conn *pgx.Conn, byDriver openFunc) openFunc {
	return func(ctx, txCtx context.Context, opts sqlwrap.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		level, known := isolationLevels[sql.IsolationLevel(opts.Isolation)]
		if !known || conn.IsClosed() {
			return byDriver(ctx, txCtx, opts, opening)
		}
		if opts.Claim != nil {
			b := pgxconn.ClaimThenBegin(pgsql.Statement(*opts.Claim), pgx.TxOptions{IsoLevel: level})
			pgxconn.Queue(b, opening...)
			inner, err := pgxconn.BeginAfterClaim(ctx, conn, conn, b)
			return pgxTx{txCtx, inner}, err
		}
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{IsoLevel: level})
		pgxconn.Queue(b, opening...)
		inner, err := pgxconn.Begin(ctx, conn, b)
		if opts.Implicit {
			return implicitTx{pgxTx{txCtx, inner}, s.conn}, err
		}
		return pgxTx{txCtx, inner}, err
	}
}

// pgxTx adapts a pgx.Tx to driver.Tx.
type pgxTx struct {
	ctx context.Context
	tx  pgx.Tx
}

// Commit implements driver.Tx.
func (t pgxTx) Commit() error { return t.tx.Commit(t.ctx) }

// Rollback implements driver.Tx.
func (t pgxTx) Rollback() error { return t.tx.Rollback(t.ctx) }

// implicitTx is the transaction that is added to guard a statement sent outside any transaction.
type implicitTx struct {
	pgxTx
	conn *sqlwrap.Conn
}

// Rollback implements driver.Tx. It avoids pgx.Tx.Rollback, which closes the connection if the
// context has ended.
func (t implicitTx) Rollback() error { return t.conn.Finish(t.ctx, "rollback") }
