package dialect

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxtx"
)

// pgxSession sends the guard together with BEGIN, or with a lone statement, as one batch of pgx.
// It implements [sqlwrap.Pipeliner].
type pgxSession struct {
	*session
	pgx    *pgx.Conn
	runner pgxtx.Runner
}

func newPgxSession(s *session, conn *pgx.Conn) *pgxSession {
	p := &pgxSession{session: s, pgx: conn, runner: pgxtx.Runner{DB: conn}}
	s.open = p.openBatched(s.open)
	return p
}

var isolationLevels = map[sql.IsolationLevel]pgx.TxIsoLevel{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: pgx.ReadUncommitted,
	sql.LevelReadCommitted:   pgx.ReadCommitted,
	sql.LevelRepeatableRead:  pgx.RepeatableRead,
	sql.LevelSerializable:    pgx.Serializable,
}

// openBatched leaves other isolation levels, and broken connections, to the driver.
func (s *pgxSession) openBatched(byDriver openFunc) openFunc {
	return func(ctx context.Context, opts *driver.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		level, known := pgx.TxIsoLevel(""), true
		if opts != nil {
			level, known = isolationLevels[sql.IsolationLevel(opts.Isolation)]
		}
		if !known || s.pgx.IsClosed() {
			return byDriver(ctx, opts, opening)
		}
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{IsoLevel: level})
		pgxconn.Queue(b, opening...)
		inner, err := pgxconn.Begin(ctx, s.pgx, b)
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

// batchArgs returns the arguments of st, if st can share a batch with its guard.
func (s *pgxSession) batchArgs(st sqlwrap.Statement) (args []any, ok bool) {
	args = st.Values()
	return args, pgxtx.FitsBatch(st.Text, args) && !s.pgx.IsClosed()
}

// Exec implements [sqlwrap.Pipeliner].
func (s *pgxSession) Exec(ctx context.Context, fs txguard.Fences, st sqlwrap.Statement) (driver.Result, error) {
	args, ok := s.batchArgs(st)
	if !ok {
		return nil, driver.ErrSkip
	}
	tag, err := s.runner.ExecBatched(ctx, fs, st.SQL, args)
	if err != nil {
		return nil, s.classify(err)
	}
	return driver.RowsAffected(tag.RowsAffected()), nil
}

// Query implements [sqlwrap.Pipeliner].
func (s *pgxSession) Query(ctx context.Context, fs txguard.Fences, st sqlwrap.Statement, columns *sqldriver.Description) (driver.Rows, error) {
	args, ok := s.batchArgs(st)
	if !ok || !canDecode(s.pgx.TypeMap(), columns) {
		return nil, driver.ErrSkip
	}
	source := s.runner.QueryBatched(ctx, fs, st.SQL, args)
	first := source.Next() // the fields are known only then
	if err := source.Err(); !first && err != nil {
		return nil, s.classify(err)
	}
	return newPgxRows(s, source, first, columns), nil
}

// classify tells database/sql whether a failed batch may be repeated.
func (s *pgxSession) classify(err error) error {
	switch {
	case errors.Is(err, pgxtx.ErrNotPrepared):
		return driver.ErrSkip
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		s.conn.Discard()
	case errors.Is(err, pgerr.ErrReadOnly):
		return s.retryElsewhere(err)
	case pgconn.SafeToRetry(err) && s.pgx.IsClosed():
		return pgerr.AsBadConn(err)
	}
	return err
}
