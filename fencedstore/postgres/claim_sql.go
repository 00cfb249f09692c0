package postgres

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
)

// sqlClaimPool is the claimPool of an SQLStore.
type sqlClaimPool struct {
	store     *SQLStore
	lostReply atomic.Pointer[time.Time] // when a claim last had an unknown outcome
}

func (p *sqlClaimPool) acquire(ctx context.Context) (claimConn, error) {
	conn, err := p.conn(ctx)
	return &sqlClaimConn{pool: p, conn: conn}, err
}

// pingFor is how long after a lost reply connections are tested before use. A restart of
// the server kills every idle one, and lib/pq and pgdriver notice only after sending.
const pingFor = time.Minute

// conn takes a connection. An error means that no claim was sent.
func (p *sqlClaimPool) conn(ctx context.Context) (*sql.Conn, error) {
	if at := p.lostReply.Load(); at == nil || time.Since(*at) > pingFor {
		return p.store.db.Conn(ctx)
	}
	for idle := p.store.db.Stats().Idle; ; idle-- {
		conn, err := p.store.db.Conn(ctx)
		if err != nil {
			return nil, err
		}
		if err = conn.PingContext(ctx); err == nil {
			return conn, nil
		}
		_ = conn.Close()
		if idle == 0 {
			return nil, err
		}
	}
}

func (*sqlClaimPool) shared() bool { return true }

func (p *sqlClaimPool) size() int {
	return cmp.Or(p.store.db.Stats().MaxOpenConnections, unlimitedPoolSize)
}

func (p *sqlClaimPool) exhausted() bool {
	stats := p.store.db.Stats()
	return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
}

// An sql.DB does not show its connector, so only one of this package can open a spare.
func (p *sqlClaimPool) spareSource() spareSource {
	if c := p.store.connector.Load(); c != nil {
		return c
	}
	return nil
}

func (c *connector) openSpare() (claimPool, func(), error) {
	db := sql.OpenDB(struct{ driver.Connector }{c.Connector}) // without Close: it stays in use
	db.SetMaxOpenConns(1)
	return &sqlClaimPool{store: &SQLStore{db: db}}, func() { _ = db.Close() }, nil
}

type sqlClaimConn struct {
	pool *sqlClaimPool
	conn *sql.Conn
}

func (*sqlClaimConn) sent() bool { return true }

func (c *sqlClaimConn) release() { _ = c.conn.Close() }

func (c *sqlClaimConn) query(ctx context.Context, st statement, explicit bool) (string, error) {
	ctx = c.pool.store.unguarded(ctx)
	for others := c.pool.store.db.Stats().OpenConnections; ; others-- {
		value, err := c.queryOnce(ctx, st, explicit)
		if err != nil && !notDone(err, true) {
			c.pool.lostReply.Store(new(time.Now()))
		}
		if !refusesWrites(err) {
			return value, err
		}
		_ = c.conn.Raw(func(any) error { return driver.ErrBadConn }) // discards it
		if others == 0 {
			return "", readOnly(err)
		}
		next, connErr := c.pool.conn(ctx)
		if connErr != nil {
			return "", errors.Join(readOnly(err), connErr)
		}
		c.conn = next
	}
}

func (c *sqlClaimConn) queryOnce(ctx context.Context, st statement, explicit bool) (value string, err error) {
	_ = withPgxConn(c.conn, func(conn *pgx.Conn) error { forgetUnreplicated(conn); return nil })
	if explicit {
		value, err = c.queryInTx(ctx, st)
	} else {
		value, err = queryValue(ctx, c.conn.QueryContext, st)
	}
	if err == nil {
		err = withPgxConn(c.conn, replicated)
	}
	return value, err
}

func (c *sqlClaimConn) queryInTx(ctx context.Context, st statement) (string, error) {
	tx, err := c.conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return "", err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err := tx.ExecContext(ctx, idleSQL, milliseconds(remainder(ctx, ownIdle))); err != nil {
		return "", err
	}
	value, err := queryValue(ctx, tx.QueryContext, st)
	if err != nil {
		return "", err
	}
	return value, tx.Commit()
}

// queryValue reads to the end of the result, which comes after the commit.
func queryValue(ctx context.Context, query func(context.Context, string, ...any) (*sql.Rows, error), st statement) (value string, err error) {
	rows, err := query(ctx, st.sql, st.args...)
	if err != nil {
		return "", err
	}
	defer func() { _ = rows.Close() }()
	for err = sql.ErrNoRows; rows.Next(); {
		err = rows.Scan(&value)
	}
	return value, cmp.Or(rows.Err(), err)
}

func withPgxConn(conn *sql.Conn, fn func(*pgx.Conn) error) error {
	return conn.Raw(func(driverConn any) error { return fn(pgxConnOf(driverConn)) })
}
