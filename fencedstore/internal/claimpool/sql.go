package claimpool

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
)

const (
	// unlimitedSize is the size assumed for an sql.DB without SetMaxOpenConns, since the server
	// still limits connections.
	unlimitedSize = 32
	// pingWindow is how long after a lost reply the pool keeps pinging connections before use.
	pingWindow = time.Minute
)

// Probe asks the server whether conn is in a transaction.
type Probe func(ctx context.Context, conn sqldriver.Conn) (open bool, err error)

// SQLPool is the [Pool] of an sql.DB.
type SQLPool struct {
	Handle      *sqlwrap.Handle
	probe       Probe
	lostReplyAt atomic.Pointer[time.Time] // when a claim last had an unknown outcome
	hadIdle     atomic.Bool               // the DB was seen with an idle connection

	mu               sync.Mutex
	replacementsLeft int // how many more read-only connections may be replaced after a failover
	lastReplaced     time.Time
}

// NewSQLPool returns a pool on h.DB. probe detects transactions that other users of the DB have
// left open. It may be nil if there are no other users.
func NewSQLPool(h *sqlwrap.Handle, probe Probe) *SQLPool { return &SQLPool{Handle: h, probe: probe} }

// Acquire implements [Pool].
func (p *SQLPool) Acquire(ctx context.Context) (*SQLConn, func(), error) {
	conn, err := p.Conn(ctx)
	if err != nil {
		return nil, nil, err
	}
	c := &SQLConn{Conn: conn, pool: p}
	return c, func() { _ = c.Close() }, nil
}

// Conn returns a connection that is not in a transaction. An application that calls
// db.Exec("BEGIN") leaves a transaction open on a pooled connection. Conn skips that connection
// without closing it, because db.Exec("COMMIT") may still follow.
func (p *SQLPool) Conn(ctx context.Context) (*sql.Conn, error) {
	ctx = p.Handle.Unguarded(ctx)
	var skipped []*sql.Conn
	defer func() {
		for _, conn := range skipped {
			_ = conn.Close()
		}
	}()
	stats := p.Handle.DB.Stats()
	if stats.Idle > 0 {
		p.hadIdle.Store(true)
	}
	for others := stats.OpenConnections; ; others-- {
		conn, err := p.Handle.DB.Conn(ctx)
		if err != nil {
			return nil, err
		}
		err = p.check(ctx, conn)
		switch {
		case err == nil:
			return conn, nil
		case errors.Is(err, fencedstore.ErrInvalidArgument):
			skipped = append(skipped, conn)
		default:
			_ = conn.Close()
		}
		noneLeft := stats.MaxOpenConnections > 0 && len(skipped) >= stats.MaxOpenConnections
		if others == 0 || noneLeft {
			return nil, err
		}
	}
}

var errLeftOpen = &fencedstore.ArgumentError{Package: "fencedstore", Name: "db", Reason: "has no connection outside a transaction: a call has left one open"}

func (p *SQLPool) check(ctx context.Context, conn *sql.Conn) error {
	stop := closeIfStuck(ctx, conn)
	defer stop()
	// A recent lost reply may mean that the server restarted, killing every idle connection. Ping
	// first, because some drivers notice a dead connection only after sending a statement.
	if at := p.lostReplyAt.Load(); at != nil && time.Since(*at) <= pingWindow {
		if err := conn.PingContext(ctx); err != nil {
			return err
		}
	}
	return conn.Raw(func(raw any) error {
		// A wrapped DB needs no probe: the wrapper tracks whether a transaction may be open.
		if p.probe == nil || p.Handle.Connector() != nil {
			return sqlwrap.CheckIdle(ctx, raw)
		}
		inner, _ := raw.(driver.Conn) // Raw always passes a driver.Conn
		open, err := p.probe(ctx, sqldriver.Conn{Conn: inner})
		if open {
			return errLeftOpen
		}
		return err
	})
}

// closeIfStuck starts a watchdog that closes conn if a call hangs after ctx has ended. It is a
// no-op if the DB uses package sqlwrap, which runs its own watchdog.
func closeIfStuck(ctx context.Context, conn *sql.Conn) (stop func()) {
	stop = func() {}
	_ = conn.Raw(func(raw any) error {
		inner, _ := raw.(driver.Conn) // Raw always passes a driver.Conn
		stop = sqldriver.Conn{Conn: inner}.CloseIfStuck(ctx.Done())
		return nil
	})
	return stop
}

// Size implements [Usage].
func (p *SQLPool) Size() int { return cmp.Or(p.Handle.DB.Stats().MaxOpenConnections, unlimitedSize) }

// Exhausted implements [Usage].
func (p *SQLPool) Exhausted() bool {
	stats := p.Handle.DB.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// SpareSource implements [Pool]. Opening a connection outside the pool requires the DB's connector,
// which sql.DB does not expose. So the result is nil unless the DB uses a sqlwrap.Connector.
func (p *SQLPool) SpareSource() SpareSource[*SQLConn] {
	if c := p.Handle.Connector(); c != nil {
		return connectorSource{c}
	}
	return nil
}

// AcquireSQLSpare is like [Acquire], but skips the pool and goes straight to an extra connection
// outside it. It tries to connect only once.
func AcquireSQLSpare(ctx context.Context, wrapper *sqlwrap.Connector, lane Lane) (*SQLConn, func(), error) {
	spare, err := acquireSpare(ctx, connectorSource{wrapper}, lane)
	if err != nil {
		return nil, nil, err
	}
	return spare.conn, spare.release, nil
}

type connectorSource struct{ wrapper *sqlwrap.Connector }

// OpenSpare implements [SpareSource].
func (s connectorSource) OpenSpare() (Pool[*SQLConn], func(), error) {
	// The struct hides the connector's Close method from db.Close, because the main pool still uses
	// the connector.
	db := sql.OpenDB(struct{ driver.Connector }{s.wrapper.Connector})
	db.SetMaxOpenConns(1)
	return NewSQLPool(sqlwrap.NewHandle(db), nil), func() { _ = db.Close() }, nil
}

// SQLConn is a connection on which a store runs its own statements, such as claims.
type SQLConn struct {
	*sql.Conn
	pool *SQLPool
}

// Unguarded returns the context to use for statements on c. It exempts them from fence checks.
func (c *SQLConn) Unguarded(ctx context.Context) context.Context { return c.pool.Handle.Unguarded(ctx) }

// Limit keeps calls on c from blocking for more than [sqldriver.Grace] after ctx has ended. The
// limit applies until stop is called.
func (c *SQLConn) Limit(ctx context.Context) (stop func()) { return closeIfStuck(ctx, c.Conn) }

// WithDriver calls fn inside [sql.Conn.Raw], which discards the connection if fn panics.
func (c *SQLConn) WithDriver(fn func(conn sqldriver.Conn) error) error {
	return c.Raw(func(raw any) error {
		inner, _ := raw.(driver.Conn) // Raw always passes a driver.Conn
		return fn(sqldriver.Conn{Conn: inner})
	})
}

// PoolConns counts the open connections of the pool.
func (c *SQLConn) PoolConns() int { return c.pool.Handle.DB.Stats().OpenConnections }

// KeepsNoIdle reports whether the DB seems to close each connection after use. That is typical of
// an sql.DB on top of another pool, such as pgxpool.
func (c *SQLConn) KeepsNoIdle() bool {
	stats := c.pool.Handle.DB.Stats()
	return stats.MaxIdleClosed > 0 && stats.Idle == 0 && !c.pool.hadIdle.Load()
}

// AllowReplacement reports whether the caller may discard a read-only connection and try another.
// It allows a burst of poolConns replacements, and then none for [sqlwrap.ResetEvery].
func (c *SQLConn) AllowReplacement(poolConns int) bool {
	p := c.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastReplaced) > sqlwrap.ResetEvery {
		// After a failover, any pooled connection may lead to the former primary, and sql.DB does
		// not reveal which. Allow for replacing them all.
		p.replacementsLeft = poolConns
	}
	if p.replacementsLeft == 0 {
		return false
	}
	p.replacementsLeft--
	p.lastReplaced = time.Now()
	return true
}

// NoteLostReply records that the server's reply was lost. For the next pingWindow, the pool pings
// each connection before use.
func (c *SQLConn) NoteLostReply() { c.pool.lostReplyAt.Store(new(time.Now())) }

// Discard closes the connection for good.
func (c *SQLConn) Discard() { _ = c.Raw(func(any) error { return driver.ErrBadConn }) }

// Reconnect gives c a new connection from the pool. Call it after Discard.
func (c *SQLConn) Reconnect(ctx context.Context) error {
	next, err := c.pool.Conn(ctx)
	if err == nil {
		c.Conn = next
	}
	return err
}
