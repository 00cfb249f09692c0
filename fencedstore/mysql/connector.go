package mysql

import (
	"cmp"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// ConnectorOptions change [NewConnector] and [OpenSQL]. A nil *ConnectorOptions and the
// zero value mean the defaults.
type ConnectorOptions struct {
	// Strict refuses statements and transactions whose context has no fence, with an ErrNoFence. By
	// default they run unguarded. Even with Strict, these need no fence:
	//   - statements in a guarded transaction
	//   - Ping, Prepare and SELECT VERSION()
	//   - the calls of package migrate and of an [SQLStore]
	Strict bool
	// IdleTimeout is how long a guarded transaction may wait for its holder's next statement before
	// the server closes the connection. It is the backstop for a paused holder that nobody can
	// evict, and is rounded up to seconds. A limit costs two round trips per transaction.
	//
	// If IdleTimeout is zero, there is normally no limit, because the next holder's claim evicts a
	// paused holder. But zero means DefaultIdleTimeout in these cases:
	//   - The lock has no [SQLStore], or has an SQLStore with DisableEviction.
	//   - The fence does not come from a Locker in this process, as under "fenced run" or behind
	//     an API.
	IdleTimeout time.Duration
	// BareDriver makes sql.DB.Driver return the underlying driver, for code that asserts its type.
	// Handles that are opened with that driver are not guarded. By default sql.DB.Driver returns a
	// wrapper, whose handles are guarded.
	BareDriver bool
}

// OpenSQL opens a handle as sql.Open does. The handle guards each statement and transaction with the
// fences of its context. Pass the handle to [NewSQL], which makes the store for the Locker.
//
// opts may be nil. Calls whose context has no fence then pass unguarded. To refuse them, set
// [ConnectorOptions].Strict. OpenSQL wraps the driver with [NewConnector], whose comment has the
// details.
//
// driverName is "mysql", or that of a wrapper around that driver.
func OpenSQL(driverName, dataSourceName string, opts *ConnectorOptions) (*sql.DB, error) {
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

// NewConnector wraps a connector of github.com/go-sql-driver/mysql for sql.OpenDB. Every statement
// and transaction is then guarded by the fences of its context (see [fencedstore.Tenures]),
// whichever ORM or generated code sends it. [NewSQL] makes the store that claims them. The marks
// are in the database that the connector selects. A bad argument is an
// [fencedstore.ErrInvalidArgument].
//
// Until a newer holder claims, the handle behaves like the driver; the package overview lists the
// differences. A statement outside a transaction gets its own transaction, which commits before the
// rows are returned. A transaction is guarded when it begins. If the context of a statement carries
// further fences, they guard the transaction from that statement on.
//
// A guard adds two round trips to a transaction, and four to a statement outside one. Each further
// 64 fences add about one round trip.
//
// A fence that is not the newest claim fails with a *[fencedstore.StaleError], a
// *[fencedstore.FenceReusedError] or a *[fencedstore.NotClaimedError]. A statement that could end
// the guard, such as DDL or CALL, fails with ErrInvalidArgument and is not sent. Each of these
// rolls the transaction back.
//
// If the server rolls a transaction back, as after a deadlock, its later statements and Commit fail
// with [ErrRolledBack]. A COMMIT whose reply is lost is an ErrUnknownOutcome, which database/sql
// does not retry. The refusal of a protected table is an ErrNoFence. Other errors of statements
// come unchanged from the driver.
//
// In sql.Conn.Raw, prefer the connection's ExecContext to its Exec. Exec takes no context, so it
// uses the fences that were passed to sql.DB.Conn. It has no fences if sql.DB.Conn waited for the
// pool to open a connection. The connection's method Unwrap() driver.Conn returns the driver's own
// connection, which is not guarded.
func NewConnector(inner driver.Connector, opts *ConnectorOptions) (driver.Connector, error) {
	return newConnector(inner, nil, opts)
}

func newConnector(inner driver.Connector, dsn *string, opts *ConnectorOptions) (driver.Connector, error) {
	if storekit.IsNil(inner) {
		return nil, pkg.Invalid("inner", "is nil")
	}
	o := *cmp.Or(opts, &ConnectorOptions{})
	if err := pkg.CheckDuration("IdleTimeout", o.IdleTimeout); err != nil {
		return nil, err
	}
	return sqlwrap.NewConnector(inner, sqlwrap.Config{
		Package: pkg, ErrSavepoint: ErrSavepoint, HandleOf: handleOf, Strict: o.Strict, DSN: dsn, BareDriver: o.BareDriver,
		StrictExcept: "SELECT VERSION()", // gorm.Open sends this without a fence
		NewDialect:   func() sqlwrap.Dialect { return &dialect{idleTimeout: o.IdleTimeout} },
	}), nil
}

func handleOf(store fencedstore.Claimer) *sqlwrap.Handle {
	if s, ok := store.(*SQLStore); ok {
		return s.handle
	}
	return nil
}
