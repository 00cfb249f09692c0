package parity

import (
	"context"
	"database/sql"
	"fmt"
)

// Session runs steps on a handle with one connection.
type Session interface {
	Run(ctx context.Context, s Step, out *Transcript)
	InTx() bool
	// Disconnect ends the open transaction and closes the connection. The next step opens another.
	Disconnect()
}

// Handle is a *sql.DB, a *sql.Conn or a *sql.Tx.
type Handle interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	PrepareContext(ctx context.Context, query string) (*sql.Stmt, error)
}

// SQLSession implements [Session] for database/sql. It uses savepoints for nested transactions, as
// ORMs do.
type SQLSession struct {
	DB    *sql.DB
	Conn  *sql.Conn // between Pin and Unpin
	tx    *sql.Tx
	depth int
	stmts map[string]*sql.Stmt // of DB, by their text
}

// NewSQLSession returns a session that runs on db. It limits db to one open connection.
func NewSQLSession(db *sql.DB) *SQLSession {
	db.SetMaxOpenConns(1)
	return &SQLSession{DB: db, stmts: map[string]*sql.Stmt{}}
}

// Handle returns the open transaction, or else Conn, or else DB.
func (s *SQLSession) Handle() Handle {
	switch {
	case s.tx != nil:
		return s.tx
	case s.Conn != nil:
		return s.Conn
	}
	return s.DB
}

// InTx implements [Session].
func (s *SQLSession) InTx() bool { return s.tx != nil }

// Disconnect implements [Session].
func (s *SQLSession) Disconnect() {
	if s.tx != nil {
		_ = s.tx.Rollback()
	}
	if s.Conn != nil {
		_ = s.Conn.Close()
	}
	for _, stmt := range s.stmts {
		_ = stmt.Close()
	}
	s.DB.SetMaxIdleConns(0)
	s.DB.SetMaxIdleConns(1)
	*s = *NewSQLSession(s.DB)
}

// Run implements [Session].
func (s *SQLSession) Run(ctx context.Context, st Step, out *Transcript) {
	switch {
	case st.Kind == BeginStep:
		s.begin(ctx, st.Opts, out)
	case st.Kind == CommitStep:
		s.end(ctx, "RELEASE SAVEPOINT", (*sql.Tx).Commit, out)
	case st.Kind == RollbackStep:
		s.end(ctx, "ROLLBACK TO", (*sql.Tx).Rollback, out)
	case st.Kind == PinStep:
		if s.tx == nil && s.Conn == nil {
			conn, err := s.DB.Conn(ctx)
			out.OK("Conn", err)
			s.Conn = conn
		}
	case st.Kind == UnpinStep:
		if s.tx == nil && s.Conn != nil {
			out.OK("Conn.Close", s.Conn.Close())
			s.Conn = nil
		}
	case st.IsPrepared:
		s.runPrepared(ctx, st, out)
	default:
		send(ctx, bind(s.Handle(), st.SQL), st, out)
	}
}

func (s *SQLSession) begin(ctx context.Context, opts sql.TxOptions, out *Transcript) {
	var err error
	switch {
	case s.tx != nil:
		_, err = s.tx.ExecContext(ctx, fmt.Sprint("SAVEPOINT nested", s.depth+1))
		if err == nil {
			s.depth++
		}
	case s.Conn != nil:
		s.tx, err = s.Conn.BeginTx(ctx, &opts)
	default:
		s.tx, err = s.DB.BeginTx(ctx, &opts)
	}
	out.OK("Begin", err)
}

func (s *SQLSession) end(ctx context.Context, nested string, outermost func(*sql.Tx) error, out *Transcript) {
	switch {
	case s.depth > 0:
		_, err := s.tx.ExecContext(ctx, fmt.Sprint(nested, " nested", s.depth))
		out.OK(nested, err)
		s.depth--
	case s.tx != nil:
		out.OK("end", outermost(s.tx))
		out.OK("Rollback after the end", s.tx.Rollback())
		s.tx = nil
	}
}

// runPrepared keeps a statement that it prepares on DB, and uses it in transactions too.
func (s *SQLSession) runPrepared(ctx context.Context, st Step, out *Transcript) {
	isPrivate := st.isTwice || s.Handle() == s.Conn
	stmt, err := s.stmts[st.SQL], error(nil)
	if stmt == nil || isPrivate {
		stmt, err = s.Handle().PrepareContext(ctx, st.SQL)
	} else if s.tx != nil {
		stmt = s.tx.StmtContext(ctx, stmt)
	}
	if !out.OK("Prepare", err) {
		return
	}
	if isPrivate {
		defer func() { out.OK("Stmt.Close", stmt.Close()) }()
	} else if s.tx == nil {
		s.stmts[st.SQL] = stmt
	}
	prepared := statement{stmt.ExecContext, stmt.QueryContext, stmt.QueryRowContext}
	send(ctx, prepared, st, out)
	if st.isTwice {
		send(ctx, prepared, st, out)
	}
}

// statement has the calls of a sql.Stmt.
type statement struct {
	exec     func(ctx context.Context, args ...any) (sql.Result, error)
	query    func(ctx context.Context, args ...any) (*sql.Rows, error)
	queryRow func(ctx context.Context, args ...any) *sql.Row
}

// bind returns a statement that is not prepared.
func bind(h Handle, text string) statement {
	return statement{
		func(ctx context.Context, args ...any) (sql.Result, error) { return h.ExecContext(ctx, text, args...) },
		func(ctx context.Context, args ...any) (*sql.Rows, error) { return h.QueryContext(ctx, text, args...) },
		func(ctx context.Context, args ...any) *sql.Row { return h.QueryRowContext(ctx, text, args...) },
	}
}

func send(ctx context.Context, stmt statement, st Step, out *Transcript) {
	switch st.Kind {
	case ExecStep:
		if result, err := stmt.exec(ctx, st.Args...); out.OK("Exec", err) {
			n, err := result.RowsAffected()
			out.OK("RowsAffected", err)
			out.Value("RowsAffected", n)
			id, err := result.LastInsertId()
			out.OK("LastInsertId", err)
			out.Value("LastInsertId", id)
		}
	case RowStep:
		var n int64
		row := stmt.queryRow(ctx, st.Args...)
		out.OK("Row.Err", row.Err())
		out.OK("Row.Scan", row.Scan(&n))
		out.Value("Row.Scan", n)
	default:
		rows, err := stmt.query(ctx, st.Args...)
		if !out.OK("Query", err) {
			return
		}
		defer func() { out.OK("Rows.Close", rows.Close()) }()
		for more := true; more; more = !st.OneSet && rows.NextResultSet() {
			readRows(rows, st.MaxRows, out)
		}
		out.OK("Rows.Err", rows.Err())
	}
}

func readRows(rows *sql.Rows, maxRows int, out *Transcript) {
	names, err := rows.Columns()
	out.OK("Columns", err)
	out.Value("Columns", names)
	types, err := rows.ColumnTypes()
	out.OK("ColumnTypes", err)
	values, dest := make([]any, len(types)), make([]any, len(types))
	for i, c := range types {
		dest[i] = &values[i]
		out.Value("ColumnType", fmt.Sprint(c.Name(), " ", c.DatabaseTypeName(), " ", c.ScanType(),
			", length ", fmt.Sprint(c.Length()), ", size ", fmt.Sprint(c.DecimalSize()), ", nullable ", fmt.Sprint(c.Nullable())))
	}
	out.Rows(maxRows, rows.Next, func() ([]any, error) { return values, rows.Scan(dest...) })
}
