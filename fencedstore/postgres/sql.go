package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/claim"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/dialect"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/onetx"
)

// ConnectorOptions configures [NewConnector] and [OpenSQL]. A nil *ConnectorOptions and the zero
// value mean the defaults.
type ConnectorOptions struct {
	// Strict makes statements and transactions fail with ErrNoFence if their context has no fence.
	// By default only writes inside the function of a lock do. Strict does not affect:
	//
	//   - statements inside a guarded transaction
	//   - Ping and Prepare
	//   - calls made by an [SQLStore] or by package migrate
	Strict bool
	// IdleTimeout is how long a guarded transaction may be idle before the server ends it. See
	// [Options].IdleTimeout. Zero means DefaultIdleTimeout, or no limit if all of the lock's
	// Postgres stores can evict paused holders.
	IdleTimeout time.Duration
	// BareDriver makes sql.DB.Driver return the underlying driver instead of a guarded one, for
	// code that asserts the driver's type. A handle that you build on the underlying driver is not
	// guarded. bun's pgdriver.NewListener works without this option.
	BareDriver bool
}

// OpenSQL opens a handle as sql.Open does. The handle guards each statement and transaction with the
// fences of its context. Pass the handle to [NewSQL], which makes the store for the Locker.
//
// opts may be nil. A call runs unguarded if its context has no fence, but a write inside the function
// of a lock then fails with [fencedstore.ErrNoFence]. To refuse all calls without a fence, set
// [ConnectorOptions].Strict. OpenSQL wraps the driver with [NewConnector], whose comment has the details.
func OpenSQL(driverName, dataSourceName string, opts *ConnectorOptions) (*sql.DB, error) {
	if err := pkg.CheckLength("driverName", driverName); err != nil {
		return nil, err
	}
	dataSourceName = strings.Clone(dataSourceName) // the connector keeps the DSN, and the caller may reuse its memory
	inner, err := sqldriver.OpenConnector(driverName, dataSourceName)
	if err != nil {
		return nil, err
	}
	c, err := newConnector(inner, &dataSourceName, opts)
	if err != nil {
		return nil, err
	}
	return sql.OpenDB(c), nil
}

// NewConnector wraps the connector of a Postgres driver, such as pgx's, lib/pq or bun's
// pgdriver, for sql.OpenDB. Every statement and transaction is then guarded by the fences
// of its context (see [fencedstore.Tenures]), whichever ORM or generated code sends it.
// [NewSQL] makes the store that claims them. A bad argument is a
// [fencedstore.ErrInvalidArgument].
//
// A transaction is guarded when it begins. If the context of a statement carries further fences,
// they guard the transaction from that statement on. If they are refused, the transaction is rolled
// back. [Store.InTx] has the rules for nested locks.
//
// Refusals are those of [Store.InTx], and SQL that would escape the guard is refused as by a
// [Repo]. Other errors of statements are returned as the driver reports them. A COMMIT whose reply
// is lost is an ErrUnknownOutcome, which database/sql does not retry.
//
// # Differences from the bare driver
//
// Unless the holder is stale, the resulting *sql.DB returns the same rows, results and errors as
// the driver. Under a fence there are these exceptions, which apply to a [Repo] too. The later
// sections apply only to the *sql.DB.
//
// Statements:
//
//   - COMMIT, ROLLBACK and PREPARE TRANSACTION as SQL text are an ErrInvalidArgument, and the
//     transaction is rolled back.
//   - Outside a transaction, BEGIN and savepoints as SQL text, VACUUM, DISCARD ALL and CREATE INDEX
//     CONCURRENTLY are an ErrInvalidArgument. To run them unguarded, use
//     [fencedstore.WithoutFences], provided that your options allow calls without a fence.
//   - Any other statement outside a transaction runs in a transaction of its own. So a procedure
//     that commits gets SQLSTATE 2D000, LOCK is accepted, and a result that the driver cannot read
//     rolls the statement back. An error among the rows may come from Query instead of Rows.Err.
//   - After SET ROLE, the new role needs the privileges to run the guard in two cases: if it is set
//     for the whole session, or if a lock is taken later inside the transaction.
//   - SET TRANSACTION can fail with SQLSTATE 25001 after a savepoint. If one SQL string has it before
//     a query, the string's leading SET, SHOW and LOCK statements run twice. So it can also fail if
//     the string sets one mode to two values. After a Prepare, it may work where the driver fails.
//   - After RESET ALL, a protected table refuses the transaction's writes.
//   - Except at read committed, a fence cannot join a read-only transaction after a query or a
//     savepoint. That is an ErrInvalidArgument.
//   - A transaction obeys default_transaction_read_only, although lib/pq begins it with READ WRITE.
//   - A transaction that is idle for long may be ended: see [Options].IdleTimeout.
//
// Errors:
//
//   - A lost reply to a commit is an ErrUnknownOutcome, and is never retried. That applies even to
//     a SELECT, which can call a function that writes. A SELECT's unknown outcome is not counted in
//     metrics, though, and raises no alert.
//   - A commit that succeeds after its context has ended is an ErrUnknownOutcome too, because the
//     driver may have cancelled its wait for a synchronous standby. A query outside a transaction
//     keeps its result, unless it calls a function that might write. With pgdriver, which never
//     cancels, a late commit stays a success. On a Repo with pgx's
//     CancelRequestContextWatcherHandler, the commit of rows or of a batch counts as late if their
//     context ends before they are closed.
//   - If the server has not answered 5 s after the end of a call's context, or of the context of its
//     sql.Tx, the connection is closed. The manual's page on errors lists the exceptions.
//   - Any other error after the context has ended is wrapped, and also matches the context's cause.
//   - Commit of a failed transaction, or on a lost connection, always returns an error, which may
//     not be the driver's. pgdriver also closes the connection.
//   - In a failed transaction, SQLSTATE 25P02 may come from Query instead of Rows.Err, or the reverse.
//   - A read-only session is taken for a former primary, and is replaced. A claim, a statement
//     outside a transaction, or the start of a transaction is then repeated, but a callback never
//     is. If new sessions are read-only too, the error is an [ErrReadOnly], and reconnecting pauses
//     for one second.
//   - Only the wrapper's own guard causes an ErrStale. If the caller's SQL fails with ZF001 to
//     ZF003, as fencedstore.row_guard can, the error is about another fence, and is returned
//     unchanged.
//
// # Round trips and tracers
//
// The guard adds these round trips:
//
//   - pgx's driver: 0 per transaction, 2 per standalone statement
//   - lib/pq: 1 per transaction, 3 per standalone statement
//   - lib/pq behind a pooler, without binary_parameters=yes: 2 per transaction, 4 per standalone
//     statement
//   - pgdriver, or any driver below another wrapper: the cost of one statement per transaction,
//     plus 2 for a standalone statement
//
// A tracer for database/sql may be above or below the wrapper, or be built on sql.DB.Driver.
// Above is better: the wrapper can close a silent connection only if it sees the driver. On
// pgx's driver the guard shares a batch with BEGIN, so pgx reports both to its batch tracer.
//
// # Large results
//
// A statement outside a transaction gets a transaction of its own. Its rows are buffered, and
// handed out after the commit. A write that returns more than 256 MiB is an ErrInvalidArgument; run
// it in a transaction. The limit counts the bytes of strings, and 12 bytes for each row and each
// value. A buffer of numbers or long strings takes about that much memory, and one of short strings
// or times up to four times as much. With the default GOGC, the process can grow by twice its buffer.
//
// A read of more than 16 MiB is streamed, and its transaction stays open meanwhile. Once the server
// has sent the last rows, it counts the time that you spend reading them as idle. The session's
// idle_in_transaction_session_timeout could then cut off a slow reader. So the wrapper overrides
// that setting for a SELECT from tables that you send outside a transaction.
//
// The setting still applies to queries that may lock rows: those with FOR UPDATE or FOR SHARE,
// without FROM, or with a function directly after FROM or JOIN. The limit of
// [ConnectorOptions].IdleTimeout always applies, and the query fails with SQLSTATE 25P03 if you
// take longer to read its last few MiB.
//
// # Scanning
//
// Since Go 1.27, pgx's driver scans into slices, maps and structs, and so does the wrapper. Buffered
// rows are decoded with the types of their connection. To find those through a tracer, the wrapper
// sends one empty statement on each connection that needs them.
//
// Under a fence, some scans into a slice, map or struct need a transaction, unless the destination
// implements sql.Scanner. Outside a transaction, Scan fails in the following cases, although the
// query's writes are committed:
//
//   - a type of your own that you have registered with pgx, such as a composite type or hstore;
//     arrays of enums work if their names have no capital letters
//   - an integer, float, bool, date or timestamp, into a type with a scanner method of pgtype
//   - sometimes, a read of more than 16 MiB with a tracer below the wrapper
//
// Unlike pgx's driver, guarded rows also fill a uuid.UUID from text and bytea, as database/sql does.
//
// # Sessions
//
//   - If a call without a fence leaves a transaction open, for example with Exec("BEGIN"), claims
//     take another connection. A guarded call that gets this connection is an ErrInvalidArgument,
//     and the transaction goes on.
//   - If a call without a fence fails and leaves a transaction open, its connection may return to
//     the pool. The wrapper closes that connection before a claim or a guarded call would get it.
//     That rolls the transaction back.
//   - If the wrapper refuses a call on a sql.Conn or sql.Tx that has run a statement, it closes the
//     connection when the caller gives it back. The refused call may have been a deferred RESET, so
//     the session may still have the caller's settings. The wrapper also closes the connection if
//     the context of a guarded sql.Tx ends after a statement.
//
// # Raw connections and COPY
//
// In sql.Conn.Raw, prefer the connection's ExecContext to its Exec, which has only the fences that
// sql.DB.Conn got. Exec has no fences if sql.DB.Conn waited for the pool to open a connection, and
// Strict then refuses the Exec. The connection's method Unwrap() driver.Conn returns the driver's
// own connection, which is not guarded. To guard a COPY:
//
//   - With lib/pq, prepare COPY … FROM STDIN as usual, in a transaction of the lock's context.
//   - With pgx's driver, take a sql.Conn and call its BeginTx with the lock's context. In Raw, call
//     Unwrap, and CopyFrom on the pgx connection. Then commit.
//   - pgdriver.CopyFrom and CopyTo panic on any wrapped handle. Take a bun.Conn of a bare handle,
//     call its BeginTx and [GuardSQL], copy on the Conn, and commit.
func NewConnector(inner driver.Connector, opts *ConnectorOptions) (driver.Connector, error) {
	return newConnector(inner, nil, opts)
}

func newConnector(inner driver.Connector, dsn *string, opts *ConnectorOptions) (driver.Connector, error) {
	if storekit.IsNil(inner) {
		return nil, pkg.Invalid("inner", "is nil")
	}
	opts = cmp.Or(opts, &ConnectorOptions{})
	if err := pkg.CheckDuration("IdleTimeout", opts.IdleTimeout); err != nil {
		return nil, err
	}
	idle := idleTimeout(opts.IdleTimeout, storesEvict)
	return sqlwrap.NewConnector(inner, sqlwrap.Config{
		Package: pkg, ErrSavepoint: ErrSavepoint, HandleOf: handleOf,
		NewDialect: func() sqlwrap.Dialect { return dialect.New(idle, claim.LookUpSQL) },
		Strict:     opts.Strict, DSN: dsn, BareDriver: opts.BareDriver,
		BareDriverFor: "github.com/uptrace/bun/driver/pgdriver", // pgdriver.NewListener asserts the driver's type
	}), nil
}

func handleOf(store fencedstore.Claimer) *sqlwrap.Handle {
	if s, ok := store.(*SQLStore); ok {
		return s.pool.Handle
	}
	return nil
}

// SQLStore claims fences through database/sql, with any driver that [NewConnector] supports. It is
// safe for concurrent use, and there is nothing to close. Its own statements are exempt from guards
// and from [ConnectorOptions].Strict, so its methods work with or without a lock.
type SQLStore struct {
	guardReporter //nolint:unused // it implements bridge.ReportingStore
	sqlTxStore
	pool    *claimpool.SQLPool
	opts    Options
	claimer *claim.Claimer
}

var (
	_ fencedstore.Claimer   = (*SQLStore)(nil)
	_ bridge.ReportingStore = (*SQLStore)(nil)
)

// NewSQL returns an SQLStore that claims through db. It sends nothing, and the caller closes db.
// opts.IdleTimeout is ignored, and opts.ClaimDB must be nil. A bad argument is a
// [fencedstore.ErrInvalidArgument]. Check and claims return that error too, unless db comes from
// [OpenSQL] or [NewConnector].
//
// Claims open spare connections when the pool of db is exhausted, as [Options].ClaimDB describes. If
// you put a tracer or other layer around the connector, or set BareDriver, spare connections work
// only after the store has sent its first statement. So call [SQLStore.Check] once at startup. To
// give claims a pool of their own, pass a separate db.
//
// A store on a separate db has two limits:
//
//   - fencedlock.DoTx runs its transaction on its store's db, where it would crowd out claims. For
//     DoTx, make a second store from the service's *sql.DB, and list only that store in
//     AcquireOptions.Stores. Such DoTx calls claim through the service's pool, so do not make them
//     inside another transaction.
//   - The service's *sql.DB cannot tell that the store uses the same database. So under nested locks,
//     the innermost lock must list the store in its Stores, or queries fail with
//     [fencedstore.ErrNotClaimed]. A stale outer lock is still refused. But if a database restore
//     loses an outer lock's claim, that lock goes unchecked.
func NewSQL(db *sql.DB, opts *Options) (*SQLStore, error) {
	if db == nil {
		return nil, pkg.Invalid("db", "is nil")
	}
	o, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	if o.ClaimDB != nil {
		return nil, pkg.Invalid("ClaimDB", "is for pgx: pass the pool for claims as db")
	}
	pool := claimpool.NewSQLPool(sqlwrap.NewHandle(db), dialect.InTransaction)
	s := &SQLStore{pool: pool, opts: o, claimer: claim.NewSQL(pool, o.claimConfig())}
	s.sqlTxStore = onetx.NewBase(sqlDriver{store: s})
	return s, nil
}

func (s *SQLStore) evicts() bool { return s.claimer.Evicts() }

// Claim makes f the newest fence of its resource, as [Store.Claim] does.
//
// The number of round trips depends on default_transaction_isolation:
//
//   - read committed: one, or two on lib/pq without binary_parameters=yes
//   - any other level: four, or six on lib/pq without binary_parameters=yes
func (s *SQLStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	return s.claimer.Claim(ctx, f)
}
