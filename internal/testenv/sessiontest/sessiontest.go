// Package sessiontest checks how a wrapped sql.DB shares its sessions between holders, the store
// and calls without a fence. The same cases run on Postgres and on MySQL.
package sessiontest

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Store has the methods of an SQLStore that the cases call.
type Store interface {
	fencedstore.Claimer
	Raise(ctx context.Context, id int64) (int64, error)
}

// Database describes the database system and the driver under test.
type Database struct {
	// Driver is the name for sql.Open.
	Driver string
	// Create returns the DSN of a new, migrated database.
	Create func(t *testing.T) string
	// Proxy returns dsn with the address of a new proxy.
	Proxy func(t *testing.T, dsn string) (string, *testenv.Proxy)
	// Wrap is the store's OpenSQL.
	Wrap func(dsn string, strict bool) (*sql.DB, error)
	// NewConnector is the store's NewConnector.
	NewConnector func(inner driver.Connector) (driver.Connector, error)
	// NewStore is the store's NewSQL.
	NewStore func(db *sql.DB) (Store, error)

	// Setup lists statements to run after the table wallet is created.
	Setup []string
	// LeaveOpen lists statements that run [Pay] and leave a transaction open. The statements in
	// FailOpen do the same, but then return an error.
	LeaveOpen, FailOpen []string
	// DropsOpen says that the driver's own pool closes a connection with an open transaction.
	DropsOpen bool
	// SetTenant is a statement that sets a session variable to "a". ResetTenant resets the
	// variable, and ReadTenant selects its value.
	SetTenant, ResetTenant, ReadTenant string
	// SessionID is a query that returns the server's ID for the current connection.
	SessionID string
	// Echo is a query that returns its only argument, an integer.
	Echo string
	// Impatient is a statement that sets a session timeout of at most one second. The server then
	// ends the session if it has to wait longer for the client.
	Impatient string
	// LargeSetup lists statements that create the data of LargeReads. Only the case that reads the
	// data runs them, because they are heavy for a small server.
	LargeSetup []string
	// LargeReads lists queries that each return LargeRows rows, more than the wrapper can buffer at
	// once.
	LargeReads []string
	// OwnStatements has a substring of each request, such as BEGIN, that the wrapper adds around a
	// statement outside a transaction. List them in the order in which they are sent. Leave
	// OwnStatements empty if the driver itself does not return at a context's deadline.
	OwnStatements []string
	// Commit is the exact SQL that the wrapper sends to commit a transaction.
	Commit string
}

// LargeRows is the number of rows of [Database].LargeReads.
const LargeRows = 60_000

// Pay takes 1 from the wallet, which starts with 100.
const Pay = "UPDATE wallet SET balance = balance - 1"

// patience bounds every wait.
const patience = 20 * time.Second

// Run runs each case as a parallel subtest, on a database of its own.
func Run(t *testing.T, d Database) {
	t.Helper()
	for name, test := range map[string]func(*service){
		"ClaimIsCommittedBesideATransactionLeftOpen": claimIsCommittedBesideATransactionLeftOpen,
		"RaiseOnABareHandleSkipsAnOpenTransaction":   raiseOnABareHandleSkipsAnOpenTransaction,
		"GuardDoesNotJoinATransactionLeftOpen":       guardDoesNotJoinATransactionLeftOpen,
		"TransactionOfAFailedStatementIsRolledBack":  transactionOfAFailedStatementIsRolledBack,
		"TracerBelowSeesEachTransactionEnd":          tracerBelowSeesEachTransactionEnd,
		"TransactionAsTextWorksWithoutAFence":        transactionAsTextWorksWithoutAFence,
		"SessionWhoseResetIsRefusedLeavesThePool":    sessionWhoseResetIsRefusedLeavesThePool,
		"RefusalKeepsAnUnusedSession":                refusalKeepsAnUnusedSession,
		"PanicEndsTheStatementsTransaction":          panicEndsTheStatementsTransaction,
		"LoneStatementReturnsAtItsDeadline":          loneStatementReturnsAtItsDeadline,
		"LostCommitOfASelectRaisesNoAlert":           lostCommitOfASelectRaisesNoAlert,
		"SlowLoopGetsAllRows":                        slowLoopGetsAllRows,
		"RawExecIsGuardedByTheContextOfItsConn":      rawExecIsGuardedByTheContextOfItsConn,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(newService(t, d))
		})
	}
}

// service is a wrapped handle with one connection, and a store on another handle.
type service struct {
	Database
	t     *testing.T
	dsn   string
	db    *sql.DB
	admin *sql.DB
	store fencedstore.Claimer
	last  int64 // the newest fence ID
}

func newService(t *testing.T, d Database) *service {
	t.Helper()
	s := &service{Database: d, t: t, dsn: d.Create(t)}
	s.admin = s.openBare()
	claimDB := s.open(s.dsn, false)
	claimDB.SetMaxOpenConns(0)
	s.store = s.newStore(claimDB)
	s.db = s.open(s.dsn, false)
	s.exec(t.Context(), s.admin, "CREATE TABLE wallet (balance INT)", "INSERT INTO wallet VALUES (100)")
	s.exec(t.Context(), s.admin, d.Setup...)
	return s
}

func (s *service) open(dsn string, strict bool) *sql.DB {
	s.t.Helper()
	db, err := s.Wrap(dsn, strict)
	s.check(err)
	db.SetMaxOpenConns(1)
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (s *service) openBare() *sql.DB {
	s.t.Helper()
	db, err := sql.Open(s.Driver, s.dsn)
	s.check(err)
	s.t.Cleanup(func() { _ = db.Close() })
	return db
}

func (s *service) newStore(db *sql.DB) Store {
	s.t.Helper()
	store, err := s.NewStore(db)
	s.check(err)
	return store
}

// hold returns the context of a new holder, which overtakes the last one.
func (s *service) hold() context.Context {
	s.t.Helper()
	return s.holdAt(s.store)
}

func (s *service) holdAt(store fencedstore.Claimer) context.Context {
	s.t.Helper()
	s.last++
	f := fencedstore.Fence{Resource: s.t.Name(), ID: s.last, Holder: fencedstore.NewHolder()}
	s.check(store.Claim(s.t.Context(), f))
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*patience)
	s.t.Cleanup(cancel)
	return fencedstore.NewContext(ctx, f)
}

// pin takes the connection of db, until it is closed or the test ends.
func (s *service) pin(ctx context.Context, db *sql.DB) *sql.Conn {
	s.t.Helper()
	conn, err := db.Conn(ctx)
	s.check(err)
	s.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// handle is a sql.DB, a sql.Conn or a sql.Tx.
type handle interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

func try(ctx context.Context, h handle, statement string, args ...any) error {
	_, err := h.ExecContext(ctx, statement, args...)
	return err
}

func (s *service) exec(ctx context.Context, h handle, statements ...string) {
	s.t.Helper()
	for _, statement := range statements {
		s.check(try(ctx, h, statement))
	}
}

// read returns the one value of a query. NULL is "".
func (s *service) read(ctx context.Context, h handle, query string) string {
	s.t.Helper()
	var value sql.NullString
	s.check(h.QueryRowContext(ctx, query).Scan(&value))
	return value.String
}

func (s *service) wantBalance(what, want string) {
	s.t.Helper()
	if got := s.read(s.t.Context(), s.admin, "SELECT balance FROM wallet"); got != want {
		s.t.Errorf("%s: got a balance of %s, want %s", what, got, want)
	}
}

func (s *service) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// want fails unless err matches class. It is an unknown outcome only if class is that.
func (s *service) want(what string, err, class error) {
	s.t.Helper()
	unknown := errors.Is(err, fencedstore.ErrUnknownOutcome)
	if !errors.Is(err, class) || unknown != errors.Is(class, fencedstore.ErrUnknownOutcome) {
		s.t.Errorf("%s: got %v, want %v", what, err, class)
	}
}
