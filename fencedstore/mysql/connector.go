package mysql

import (
	"cmp"
	"database/sql"
	"database/sql/driver"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
)

// ConnectorOptions configures [NewConnector] and [OpenSQL]. A nil *ConnectorOptions and the zero
// value mean the defaults.
type ConnectorOptions struct {
	// Strict refuses statements and transactions whose context has no fence, with an ErrNoFence, also
	// inside the function of a lock. Even with Strict, these need no fence:
	//   - statements in a guarded transaction
	//   - Ping, Prepare and SELECT VERSION()
	//   - the calls of package migrate and of an [SQLStore]
	Strict bool
	// IdleTimeout is how long a guarded transaction may sit idle before the server closes its
	// connection. It is the backstop for a paused holder that nobody can evict. The timeout is
	// rounded up to seconds, and costs two round trips per transaction.
	//
	// Zero normally means no timeout, because the next holder's claim evicts a paused holder. In
	// these cases eviction is not assured, and zero means DefaultIdleTimeout:
	//   - The lock has no [SQLStore].
	//   - The lock has an SQLStore with DisableEviction.
	//   - The fence does not come from a Locker in this process. For example, it comes from
	//     "fenced run" or an HTTP request.
	IdleTimeout time.Duration
	// BareDriver makes sql.DB.Driver return the underlying driver, for code that asserts its type.
	// Handles that are opened with that driver are not guarded. By default sql.DB.Driver returns a
	// wrapper, whose handles are guarded.
	BareDriver bool
}

// OpenSQL is like sql.Open, but each statement and transaction on the returned DB is guarded by the
// fences in its context. See [NewConnector] for details. Pass the DB to [NewSQL] to get the store
// for the Locker.
//
// driverName is "mysql", or the name of a driver that wraps it. opts may be nil.
//
// A call runs unguarded if its context has no fence, except for a write that the function of a lock
// sends on its own goroutine. To refuse all calls without a fence, set [ConnectorOptions].Strict.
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

// NewConnector wraps a connector of github.com/go-sql-driver/mysql for sql.OpenDB. Every statement
// and transaction is then guarded by the fences of its context (see [fencedstore.Tenures]),
// whichever ORM or generated code sends it. [NewSQL] makes the store that claims them. The table
// fenced_marks must be in the database that the connector selects. A bad argument is an
// [fencedstore.ErrInvalidArgument].
//
// Until a newer holder claims, the sql.DB behaves as with the plain driver; the package overview
// lists the differences. A statement outside a transaction gets its own transaction, which commits
// before the rows are returned. A transaction is guarded when it begins. If the context of a
// statement carries further fences, they guard the transaction from that statement on.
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
// does not retry. An unguarded write to a protected table fails with ErrNoFence. Other errors of
// statements come unchanged from the driver.
//
// In sql.Conn.Raw, prefer the connection's ExecContext to its Exec. Exec takes no context, so it
// uses the fences of the context given to sql.DB.Conn. If that call waited for the pool to open a
// connection, the driver never sees the context, and Exec has no fences. The connection's method
// Unwrap() driver.Conn returns the driver's own connection, which is not guarded.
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
