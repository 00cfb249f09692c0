package sqlwrap_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
)

// server is a mock driver that records statements. Like MySQL, it ends the transaction after a
// deadlock, and autocommits later statements.
type server struct {
	driver.Conn
	log  []string
	fail map[string]error
	inTx bool
}

var (
	errDeadlock  = errors.New("deadlock")
	errDuplicate = errors.New("duplicate key")
	errNoTx      = errors.New("no transaction is open")
)

func (s *server) Connect(context.Context) (driver.Conn, error) { return s, nil }
func (s *server) Driver() driver.Driver                        { return nil }
func (s *server) Close() error                                 { s.log = append(s.log, "close"); return nil }

func (s *server) ExecContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	s.log = append(s.log, query)
	err := s.fail[query]
	switch {
	case query == "begin":
		s.inTx = true
	case query == "commit", query == "rollback", errors.Is(err, errDeadlock):
		s.inTx = false
	case query == "probe" && !s.inTx:
		err = errNoTx
	}
	return driver.RowsAffected(1), err
}

// QueryContext returns args[0] rows of 1 MiB each.
func (s *server) QueryContext(_ context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	s.log = append(s.log, query)
	n, _ := args[0].Value.(int64)
	return &rows{n, strings.Repeat("x", 1<<20)}, nil
}

type rows struct {
	left  int64
	value string
}

func (*rows) Columns() []string { return []string{"value"} }
func (*rows) Close() error      { return nil }

func (r *rows) Next(dest []driver.Value) error {
	r.left--
	if r.left < 0 {
		return io.EOF
	}
	dest[0] = r.value
	return nil
}

// dialect is a mock SQL dialect. In a transaction with a fence, it sends two dummy statements:
// "probe" after every error, and "untag" at the end.
type dialect struct{ conn *sqlwrap.Conn }

func (dialect) NewSession(_ context.Context, conn *sqlwrap.Conn) (sqlwrap.Session, error) {
	return dialect{conn}, nil
}

func (dialect) InTransaction(context.Context) (bool, error) { return false, nil }

func (dialect) Abandon(context.Context) {}

func (dialect) PreparesArgs() bool { return false }

func (dialect) ClassifyUnguarded(err error) error { return err }

func (dialect) Scan(query string) sqltext.Text {
	if query == "alter" {
		return sqltext.Text{Statements: 1, Commands: []sqltext.Command{{Kind: sqltext.MayCommit, Name: query}}}
	}
	return sqltext.Text{Statements: 1, Writes: query == "write"}
}

func (dialect) WritesNothing(text sqltext.Text) bool { return text.Reads }

func (dialect) CheckAutocommit(text sqltext.Text) error {
	if text.Has(sqltext.MayCommit) {
		return fencedstore.ErrInvalidArgument
	}
	return nil
}

func (d dialect) Begin(ctx context.Context, fs txguard.Fences, _ sqlwrap.TxOptions) (sqlwrap.Tx, error) {
	t := &tx{ctx: ctx, conn: d.conn}
	if err := d.conn.Run(ctx, "begin"); err != nil || fs.None() {
		return t, err
	}
	return t, t.Guard(ctx, fs, txguard.AtStart)
}

type tx struct {
	sqlwrap.Tx
	ctx     context.Context
	conn    *sqlwrap.Conn
	guarded bool
	lost    error
}

func (t *tx) Guard(ctx context.Context, fs txguard.Fences, _ txguard.Position) error {
	t.guarded = true
	query := "guard"
	for _, f := range fs.All {
		query += " " + f.Resource
	}
	return t.conn.Run(ctx, query)
}

func (t *tx) Admit(_ context.Context, text sqltext.Text) error {
	if t.lost != nil {
		return t.lost
	}
	return dialect{}.CheckAutocommit(text)
}

func (t *tx) Classify(ctx context.Context, err error) error {
	if t.guarded {
		t.lost = t.conn.Run(ctx, "probe")
	}
	return err
}

func (t *tx) Verify(context.Context) error { return t.lost }
func (t *tx) Rollback() error              { return t.end("rollback") }

func (t *tx) Commit() (unknown bool, err error) {
	err = t.end("commit")
	return err != nil, err
}

func (t *tx) end(query string) error {
	err := t.conn.Run(t.ctx, query)
	if t.guarded && err == nil && t.conn.Run(t.ctx, "untag") != nil {
		t.conn.Discard()
	}
	t.guarded = false
	return err
}

func open(t *testing.T, strict bool, fail map[string]error) (*sql.DB, *server) {
	t.Helper()
	s := &server{fail: fail}
	db := sql.OpenDB(sqlwrap.NewConnector(struct{ driver.Connector }{s}, sqlwrap.Config{
		Package: "fake", NewDialect: func() sqlwrap.Dialect { return dialect{} }, Strict: strict,
		HandleOf: func(fencedstore.Claimer) *sqlwrap.Handle { return nil },
	}))
	t.Cleanup(func() { _ = db.Close() })
	return db, s
}

func (s *server) want(t *testing.T, want string) {
	t.Helper()
	if got := strings.Join(s.log, ", "); got != want {
		t.Errorf("the server got %q, want %q", got, want)
	}
}

func hold(ctx context.Context, resource string) context.Context {
	return fencedstore.NewContext(ctx, fencedstore.Fence{Resource: resource, ID: 1, Holder: "holder of " + resource})
}

func TestStatementOutsideATransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fenced, strict bool
		query          string
		fail           map[string]error
		err            error
		sent           string
	}{
		"without a fence":   {query: "alter", sent: "alter"},
		"strict":            {strict: true, query: "write", err: fencedstore.ErrNoFence},
		"with a fence":      {fenced: true, query: "write", sent: "begin, guard a, write, commit, untag"},
		"escapes the guard": {fenced: true, query: "alter", err: fencedstore.ErrInvalidArgument},
		"fails": {
			fenced: true, query: "write", fail: map[string]error{"write": errDuplicate},
			err: errDuplicate, sent: "begin, guard a, write, rollback, untag",
		},
		"the dialect discards the connection": {
			fenced: true, query: "write", fail: map[string]error{"untag": errNoTx},
			sent: "begin, guard a, write, commit, untag, close",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, s := open(t, c.strict, c.fail)
			ctx := t.Context()
			if c.fenced {
				ctx = hold(ctx, "a")
			}
			if _, err := db.ExecContext(ctx, c.query); !errors.Is(err, c.err) {
				t.Errorf("got %v, want %v", err, c.err)
			}
			s.want(t, c.sent)
		})
	}
}

func TestNothingIsSentAfterTheServerEndedTheGuard(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		query       string
		later, done error
		sent        string
	}{
		"the transaction survives": {"duplicate", nil, nil, "begin, guard a, duplicate, probe, write, commit, untag"},
		"deadlock":                 {"deadlock", errNoTx, txguard.ErrRolledBack, "begin, guard a, deadlock, probe, rollback, untag, close"},
		"implicit commit":          {"alter", fencedstore.ErrInvalidArgument, txguard.ErrRolledBack, "begin, guard a, rollback, untag"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, s := open(t, false, map[string]error{"duplicate": errDuplicate, "deadlock": errDeadlock})
			ctx := hold(t.Context(), "a")
			tx, err := db.BeginTx(ctx, nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := tx.ExecContext(ctx, c.query); err == nil {
				t.Errorf("%s succeeded", c.query)
			}
			if _, err := tx.ExecContext(ctx, "write"); !errors.Is(err, c.later) {
				t.Errorf("the next statement: got %v, want %v", err, c.later)
			}
			if err := tx.Commit(); !errors.Is(err, c.done) {
				t.Errorf("Commit: got %v, want %v", err, c.done)
			}
			s.want(t, c.sent)
		})
	}
}

func TestEachFenceGuardsATransactionOnce(t *testing.T) {
	t.Parallel()
	db, s := open(t, false, nil)
	tx, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	a := hold(t.Context(), "a")
	for _, ctx := range []context.Context{t.Context(), a, a, hold(a, "b"), a, t.Context()} {
		if _, err := tx.ExecContext(ctx, "write"); err != nil {
			t.Fatal(err)
		}
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	s.want(t, "begin, write, guard a, write, write, guard b, write, write, write, commit, untag")
}

func TestLargeResultOutsideATransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		query string
		mib   int
		err   error
		sent  string // the statements sent by the time QueryContext returns
	}{
		{"read", 15, nil, "begin, guard a, read, commit, untag"},
		{"read", 17, nil, "begin, guard a, read"},
		{"write", 255, nil, "begin, guard a, write, commit, untag"},
		{"write", 257, fencedstore.ErrInvalidArgument, "begin, guard a, write, rollback, untag"},
	} {
		db, s := open(t, false, nil)
		count := func() (n int, err error) {
			rows, err := db.QueryContext(hold(t.Context(), "a"), c.query, c.mib)
			s.want(t, c.sent)
			if err != nil {
				return c.mib, err
			}
			defer func() { _ = rows.Close() }()
			for rows.Next() {
				n++
			}
			return n, rows.Err()
		}
		if n, err := count(); n != c.mib || !errors.Is(err, c.err) || s.inTx {
			t.Errorf("%s of %d MiB: got %d rows, %v, in a transaction %v, want %v", c.query, c.mib, n, err, s.inTx, c.err)
		}
	}
}

func TestLostCommitIsUnknownAndNotRetried(t *testing.T) {
	t.Parallel()
	db, s := open(t, false, map[string]error{"commit": driver.ErrBadConn})
	if _, err := db.ExecContext(hold(t.Context(), "a"), "write"); !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want an unknown outcome", err)
	}
	s.want(t, "begin, guard a, write, commit, close")
}

// Callers take driver.ErrBadConn to mean that nothing was done, and repeat the transaction.
func TestLostCommitIsNoBadConnection(t *testing.T) {
	t.Parallel()
	db, _ := open(t, false, map[string]error{"commit": driver.ErrBadConn})
	tx, err := db.BeginTx(hold(t.Context(), "a"), nil)
	if err != nil {
		t.Fatal(err)
	}
	err = tx.Commit()
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) || errors.Is(err, driver.ErrBadConn) {
		t.Errorf("got %v, want an unknown outcome that does not match ErrBadConn", err)
	}
}

func TestStoresOwnCallsPassThrough(t *testing.T) {
	t.Parallel()
	db, s := open(t, true, nil)
	if _, err := db.ExecContext(sqlwrap.NewHandle(db).Unguarded(hold(t.Context(), "a")), "claim"); err != nil {
		t.Error(err)
	}
	s.want(t, "claim")
}
