package mysql

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/bridge"
)

// guardReporter is embedded to tell a Locker that this store reports each guard. The Locker can
// then warn about a lock under which no guard ran.
type guardReporter = bridge.GuardReporter //nolint:unused // it is only embedded

// SQLStore claims fences in one database, and begins the transactions of fencedlock.DoTx. There is
// nothing to close. It is safe for concurrent use.
type SQLStore struct {
	guardReporter //nolint:unused // it implements bridge.ReportingStore
	txStore

	handle *sqlwrap.Handle
	pool   *claimpool.SQLPool
	opts   Options
	tables atomic.Pointer[tables]

	serverIsSafe atomic.Bool // the latest call of checkServer has succeeded

	claims limiter
	// A blocked claim needs a second connection to send KILL. watchMu limits the store to one such
	// connection at a time.
	watchMu chan struct{}

	forgetAfter atomic.Pointer[string] // the resource, in hexadecimal, at which Forget has stopped
}

var (
	_ fencedstore.Claimer          = (*SQLStore)(nil)
	_ fencedstore.TxStore[*sql.Tx] = (*SQLStore)(nil)
	_ bridge.ReportingStore        = (*SQLStore)(nil)
)

// NewSQL returns an SQLStore on db. The caller still owns db. NewSQL does not contact the server; see
// [SQLStore.Check]. A bad argument is an [fencedstore.ErrInvalidArgument]. Check and claims return
// that error too, unless db comes from [OpenSQL] or [NewConnector].
//
// Claims use at most half of db's connections, or 16 if db has no limit. Evicting older holders
// takes one more. To keep claims out of your application's pool, pass a separate db with at least
// two connections. fencedlock.DoTx runs its transaction on its store's db, so give DoTx a second
// store, on the application's pool.
//
// If db stays exhausted for 100 ms, claims open up to two spare connections, which close after a
// second without use. Leave room for them below max_connections and max_user_connections.
func NewSQL(db *sql.DB, opts *Options) (*SQLStore, error) {
	if db == nil {
		return nil, pkg.Invalid("db", "is nil")
	}
	o, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	h := sqlwrap.NewHandle(db)
	s := &SQLStore{handle: h, pool: claimpool.NewSQLPool(h, isLeftOpen), opts: o, watchMu: make(chan struct{}, 1)}
	s.txStore = s.newTxStore(sql.TxOptions{})
	return s, nil
}

// conn is a connection for the store's own statements, which no wrapper guards.
type conn struct {
	*claimpool.SQLConn
	*tables
	release func()
}

// connect takes a connection from the pool. If the pool stays exhausted, a DB from OpenSQL or
// NewConnector falls back to one of two extra connections, and lane selects which.
func (s *SQLStore) connect(ctx context.Context, lane claimpool.Lane) (*conn, error) {
	return s.connectWithPermit(ctx, lane, func() {})
}

// connectWithPermit gets a connection for a caller that holds a semaphore's permit. It calls
// releasePermit when the connection is released, or if connecting fails.
func (s *SQLStore) connectWithPermit(ctx context.Context, lane claimpool.Lane, releasePermit func()) (connected *conn, err error) {
	c := &conn{release: releasePermit}
	defer func() { // release on an error, and if a tracer panics
		if connected == nil {
			c.release()
		}
	}()
	sqlConn, releaseConn, err := claimpool.Acquire(ctx, s.pool, lane)
	if err != nil {
		return nil, err
	}
	c.SQLConn = sqlConn
	c.release = func() {
		defer releasePermit()
		releaseConn()
	}
	c.tables = s.tables.Load()
	if c.tables == nil {
		if c.tables, err = s.findTables(ctx, c); err != nil {
			return nil, err
		}
		s.tables.Store(c.tables)
	}
	return c, nil
}

// findTables returns the qualified names of the fence tables. It prefers the DSN's database, if
// known, because a USE may have switched c to another database.
func (s *SQLStore) findTables(ctx context.Context, c *conn) (*tables, error) {
	// This query must come before the call of Connector below. Behind a tracing driver, Connector
	// may return nil until the DB has run a statement.
	t, err := currentTables(ctx, c)
	if err != nil {
		return nil, err
	}
	if wrapper := s.handle.Connector(); wrapper != nil {
		if d, ok := wrapper.Dialect().(*dialect); ok && d.traits.Load() != nil {
			t = d.traits.Load().tables
		}
	}
	if t == nil {
		return nil, errNoDatabase
	}
	return t, nil
}

// withConn calls fn with a connection, and prefixes any error with op.
func withConn[T any](ctx context.Context, s *SQLStore, op string, fn func(*conn) (T, error)) (result T, err error) {
	if err := pkg.CheckContext(ctx); err != nil {
		return result, err
	}
	c, err := s.connect(ctx, claimpool.SingleLane)
	if err == nil {
		defer c.release()
		result, err = fn(c)
	}
	if err != nil {
		return result, fmt.Errorf("mysql: %s: %w", op, storekit.WithCause(ctx, err))
	}
	return result, nil
}

// QueryAll implements querier.
func (c *conn) QueryAll(ctx context.Context, query string) (all [][]string, err error) {
	err = c.WithDriver(func(conn sqldriver.Conn) (err error) {
		all, err = conn.QueryAll(c.Unguarded(ctx), query)
		return err
	})
	return all, err
}

// readCommittedMark reads a resource's mark, ignoring uncommitted changes even if the session
// defaults to READ UNCOMMITTED. It avoids sql.Tx, whose Rollback has no timeout with the plain
// MySQL driver.
func (c *conn) readCommittedMark(ctx context.Context, resource string) (m markState, err error) {
	ctx = c.Unguarded(ctx)
	err = c.WithDriver(func(conn sqldriver.Conn) error {
		tx, err := conn.BeginTx(ctx, driver.TxOptions{Isolation: driver.IsolationLevel(sql.LevelRepeatableRead)})
		if err != nil {
			return err
		}
		m, err = c.readMark(ctx, conn, resource)
		return errors.Join(err, withGrace(ctx, conn, tx).Rollback())
	})
	return m, err
}

// exec runs a statement without a guard, and returns the number of affected rows.
func (c *conn) exec(ctx context.Context, query string) (int64, error) {
	result, err := c.ExecContext(c.Unguarded(ctx), query)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

// readFloor returns the floor: the ID that a fence must exceed if its resource has no mark. It
// fails if the session has an unsafe setting, such as autocommit=0.
func (c *conn) readFloor(ctx context.Context) (int64, error) {
	// readMark falls back to the floor for an unknown resource, and no resource is named "".
	m, err := c.readMark(ctx, c, "")
	return m.id, err
}
