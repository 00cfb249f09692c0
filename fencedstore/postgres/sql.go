package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/claim"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/dialect"
)

// ConnectorOptions change [NewConnector] and [OpenSQL]. A nil *ConnectorOptions and the
// zero value mean the defaults.
type ConnectorOptions struct {
	// Strict refuses statements and transactions whose context has no fence, with an
	// ErrNoFence. Statements in a guarded transaction, Ping, Prepare, package migrate and the calls
	// of an [SQLStore] still pass. By default all calls without a fence pass through unchanged.
	Strict bool
	// IdleTimeout is [Options].IdleTimeout for guarded transactions.
	IdleTimeout time.Duration
	// BareDriver makes sql.DB.Driver return the underlying driver, for code that asserts its type.
	// Handles that are built on that driver are not guarded. By default sql.DB.Driver returns a
	// guarded driver.
	BareDriver bool
}

// OpenSQL is sql.Open with the driver wrapped by [NewConnector].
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

// NewConnector wraps the connector of a Postgres driver, such as pgx's, lib/pq or bun's
// pgdriver, for sql.OpenDB. Every statement and transaction is then guarded by the fences
// of its context (see [fencedstore.Tenures]), whichever ORM or generated code sends it.
// [NewSQL] makes the store that claims them. A bad argument is a
// [fencedstore.ErrInvalidArgument].
//
// For a holder that has not been overtaken, the handle does what the driver does; docs/postgres.md
// lists the differences. A statement outside a transaction gets one of its own, which is committed
// before the rows are handed out. A transaction is guarded when it begins. If the context of a
// statement carries further fences, they guard the transaction from that statement on. If they are
// refused, it is rolled back.
//
// Refusals are those of [Store.InTx], and SQL that would escape the guard is refused as by
// a [Repo]. Other errors of statements stay the driver's. A COMMIT whose reply is lost is
// an ErrUnknownOutcome, which database/sql does not retry.
//
// In sql.Conn.Raw, prefer the connection's ExecContext to its Exec, which has only the fences that
// sql.DB.Conn got, and none if that call waited for the pool to open a connection. Its method
// Unwrap() driver.Conn returns the driver's own connection, which is not guarded.
func NewConnector(inner driver.Connector, opts *ConnectorOptions) (driver.Connector, error) {
	return newConnector(inner, nil, opts)
}

func newConnector(inner driver.Connector, dsn *string, opts *ConnectorOptions) (driver.Connector, error) {
	if guard.IsNil(inner) {
		return nil, pkg.Invalid("inner", "is nil")
	}
	opts = cmp.Or(opts, &ConnectorOptions{})
	if err := pkg.CheckDuration("IdleTimeout", opts.IdleTimeout); err != nil {
		return nil, err
	}
	idle := idleTimeout(opts.IdleTimeout, storesEvict)
	return sqlwrap.NewConnector(inner, sqlwrap.Config{
		Package: pkg, ErrSavepoint: ErrSavepoint, HandleOf: handleOf,
		NewDialect: func() sqlwrap.Dialect { return dialect.New(idle) },
		Strict:     opts.Strict, DSN: dsn, BareDriver: opts.BareDriver, HasIdleTimeout: opts.IdleTimeout != 0,
		BareDriverFor: "github.com/uptrace/bun/driver/pgdriver", // its NewListener asserts the type
	}), nil
}

func handleOf(store fencedstore.Claimer) *sqlwrap.Handle {
	if s, ok := store.(*SQLStore); ok {
		return s.pool.Handle
	}
	return nil
}

// SQLStore claims fences through database/sql, with any driver that [NewConnector]
// supports. There is nothing to close. It is safe for concurrent use.
type SQLStore struct {
	pool    *claimpool.SQLPool
	opts    Options
	claimer *claim.Claimer
}

var _ fencedstore.Claimer = (*SQLStore)(nil)

// NewSQL returns an SQLStore that claims through db, usually the handle from [OpenSQL]. It sends
// nothing, and the caller closes db. Of opts, IdleTimeout does not apply and ClaimDB must be nil. A
// bad argument is a [fencedstore.ErrInvalidArgument].
//
// If db is from OpenSQL or [NewConnector], claims open spare connections when its pool is
// exhausted, as [Options].ClaimDB describes. If another wrapper such as a tracer lies above the
// connector, or with BareDriver, call Check once to enable them. To give claims a pool of their
// own, pass a separate db.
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
	return &SQLStore{pool: pool, opts: o, claimer: claim.NewSQL(pool, o.claimConfig())}, nil
}

func (s *SQLStore) evicts() bool { return s.claimer.Evicts() }

// Claim is [Store.Claim].
func (s *SQLStore) Claim(ctx context.Context, f fencedstore.Fence) error {
	return s.claimer.Claim(ctx, f)
}
