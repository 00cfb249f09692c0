package wrappertest

import (
	"context"
	"database/sql"
	"fmt"
)

// sqlSession is a session of database/sql. It nests transactions by savepoints, as ORMs do.
type sqlSession struct {
	db    *sql.DB
	tx    *sql.Tx
	depth int
	stmts map[string]*sql.Stmt // of db, by their text
}

func newSQLSession(db *sql.DB) *sqlSession {
	db.SetMaxOpenConns(1)
	return &sqlSession{db: db, stmts: map[string]*sql.Stmt{}}
}

func (s *sqlSession) inTx() bool { return s.tx != nil }

func (s *sqlSession) disconnect() {
	if s.tx != nil {
		_ = s.tx.Rollback()
	}
	for _, stmt := range s.stmts {
		_ = stmt.Close()
	}
	s.tx, s.depth = nil, 0
	clear(s.stmts)
	s.db.SetMaxIdleConns(0)
	s.db.SetMaxIdleConns(1)
}

func (s *sqlSession) run(ctx context.Context, st step, out *transcript) {
	switch st.kind {
	case beginStep:
		s.begin(ctx, st.opts, out)
	case commitStep:
		s.end(ctx, "RELEASE", (*sql.Tx).Commit, out)
	case rollbackStep:
		s.end(ctx, "ROLLBACK TO", (*sql.Tx).Rollback, out)
	default:
		if db, err := s.querier(ctx, st); out.ok("Prepare", err) {
			runSQL(ctx, db, st, out)
		}
	}
}

func (s *sqlSession) begin(ctx context.Context, opts sql.TxOptions, out *transcript) {
	if s.tx == nil {
		var err error
		s.tx, err = s.db.BeginTx(ctx, &opts)
		out.ok("BeginTx", err)
	} else if out.ok("SAVEPOINT", errorOf(s.tx.ExecContext(ctx, fmt.Sprint("SAVEPOINT nested", s.depth+1)))) {
		s.depth++
	}
}

func (s *sqlSession) end(ctx context.Context, nested string, outermost func(*sql.Tx) error, out *transcript) {
	switch {
	case s.depth > 0:
		out.ok(nested, errorOf(s.tx.ExecContext(ctx, fmt.Sprint(nested, " nested", s.depth))))
		s.depth--
	case s.tx != nil:
		out.ok("end", outermost(s.tx))
		out.ok("Rollback after the end", s.tx.Rollback())
		s.tx = nil
	}
}

// querier returns what runs the step. A statement that was prepared outside a transaction is kept.
func (s *sqlSession) querier(ctx context.Context, st step) (sqlQuerier, error) {
	stmt, err := s.stmts[st.sql], error(nil)
	switch {
	case !st.isPrepared && s.tx != nil:
		return s.tx, nil
	case !st.isPrepared:
		return s.db, nil
	case s.tx != nil && stmt != nil:
		stmt = s.tx.StmtContext(ctx, stmt)
	case s.tx != nil:
		stmt, err = s.tx.PrepareContext(ctx, st.sql)
	case stmt == nil:
		if stmt, err = s.db.PrepareContext(ctx, st.sql); err == nil {
			s.stmts[st.sql] = stmt
		}
	}
	return preparedQuerier{stmt}, err
}

// preparedQuerier runs its statement, whichever text it is given.
type preparedQuerier struct{ stmt *sql.Stmt }

// ExecContext implements sqlQuerier.
func (p preparedQuerier) ExecContext(ctx context.Context, _ string, args ...any) (sql.Result, error) {
	return p.stmt.ExecContext(ctx, args...)
}

// QueryContext implements sqlQuerier.
func (p preparedQuerier) QueryContext(ctx context.Context, _ string, args ...any) (*sql.Rows, error) {
	return p.stmt.QueryContext(ctx, args...)
}

// QueryRowContext implements sqlQuerier.
func (p preparedQuerier) QueryRowContext(ctx context.Context, _ string, args ...any) *sql.Row {
	return p.stmt.QueryRowContext(ctx, args...)
}

func runSQL(ctx context.Context, db sqlQuerier, st step, out *transcript) {
	switch st.kind {
	case execStep:
		if result, err := db.ExecContext(ctx, st.sql, st.args...); out.ok("Exec", err) {
			n, err := result.RowsAffected()
			out.ok("RowsAffected", err)
			out.value("RowsAffected", n)
			out.ok("LastInsertId", errorOf(result.LastInsertId()))
		}
	case rowStep:
		var n int64
		row := db.QueryRowContext(ctx, st.sql, st.args...)
		out.ok("Row.Err", row.Err())
		out.ok("Row.Scan", row.Scan(&n))
		out.value("Row.Scan", n)
	default:
		rows, err := db.QueryContext(ctx, st.sql, st.args...)
		if !out.ok("Query", err) {
			return
		}
		defer func() { out.ok("Rows.Close", rows.Close()) }()
		for more := true; more; more = st.kind != peekStep && rows.NextResultSet() {
			readSQLRows(rows, st.kind == peekStep, out)
		}
		out.ok("Rows.Err", rows.Err())
	}
}

func readSQLRows(rows *sql.Rows, onlyFirst bool, out *transcript) {
	names, err := rows.Columns()
	out.ok("Columns", err)
	out.value("Columns", names)
	types, _ := rows.ColumnTypes()
	values, dest := make([]any, len(types)), make([]any, len(types))
	for i, c := range types {
		dest[i] = &values[i]
		out.value("ColumnType", fmt.Sprint(c.Name(), " ", c.DatabaseTypeName(), " ", c.ScanType(),
			", length ", fmt.Sprint(c.Length()), ", size ", fmt.Sprint(c.DecimalSize()), ", nullable ", fmt.Sprint(c.Nullable())))
	}
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			out.ok("Scan", err)
		}
		if out.row(values); onlyFirst {
			break
		}
	}
	out.endRows()
}
