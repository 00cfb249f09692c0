package claim

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// NewPgx returns a Claimer on db. If spare is true and db is a *pgxpool.Pool, claims open extra
// connections when the pool is exhausted.
func NewPgx(db pgxconn.DB, spare bool, config Config) *Claimer {
	switch db := db.(type) {
	case *pgxpool.Pool:
		return newClaimer(pgxPool{pool: db, spare: spare}, config)
	case interface{ PgConn() *pgconn.PgConn }, interface{ Conn() *pgx.Conn }:
		return newClaimer(&pgxDB{db: db, connMu: make(chan struct{}, 1)}, config)
	}
	return newClaimer(&pgxDB{db: db}, config)
}

type pgxPool struct {
	pool  *pgxpool.Pool
	spare bool
}

func (p pgxPool) acquire(ctx context.Context, lane claimpool.Lane) (conn, func(), error) {
	return claimpool.Acquire(ctx, p, lane)
}

func (pgxPool) shared() bool { return true }

func (p pgxPool) hasIdle() bool { return p.pool.Stat().IdleConns() > 0 }

// Acquire implements [claimpool.Pool].
func (p pgxPool) Acquire(ctx context.Context) (conn, func(), error) { return acquirePgx(ctx, p.pool) }

// Size implements [claimpool.Pool].
func (p pgxPool) Size() int { return int(p.pool.Stat().MaxConns()) }

// Exhausted implements [claimpool.Pool].
func (p pgxPool) Exhausted() bool {
	stat := p.pool.Stat()
	return stat.AcquiredConns() >= stat.MaxConns()
}

// SpareSource implements [claimpool.Pool].
func (p pgxPool) SpareSource() claimpool.SpareSource[conn] {
	if p.spare {
		return p
	}
	return nil
}

// OpenSpare implements [claimpool.SpareSource].
func (p pgxPool) OpenSpare() (claimpool.Pool[conn], func(), error) {
	spare, err := pgxconn.OpenSpare(p.pool)
	return pgxPool{pool: spare}, spare.Close, err
}

// pgxDB implements pool for a DB that is not a *pgxpool.Pool: a single connection, or an
// application's wrapper.
type pgxDB struct {
	db     pgxconn.DB
	connMu chan struct{} // serializes claims if db is a single connection; otherwise nil
}

func (p *pgxDB) acquire(ctx context.Context, _ claimpool.Lane) (conn, func(), error) {
	if p.connMu == nil {
		return acquirePgx(ctx, p.db)
	}
	select {
	case p.connMu <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	c, release, err := acquirePgx(ctx, p.db)
	if err != nil {
		<-p.connMu
		return nil, nil, err
	}
	return c, func() {
		defer func() { <-p.connMu }()
		release()
	}, nil
}

func (*pgxDB) shared() bool { return false }

func (*pgxDB) hasIdle() bool { return false }

// Size implements [claimpool.Usage].
func (*pgxDB) Size() int { return 0 }

// Exhausted implements [claimpool.Usage].
func (*pgxDB) Exhausted() bool { return false }

type pgxConn struct{ *pgxconn.Conn }

func acquirePgx(ctx context.Context, db pgxconn.DB) (conn, func(), error) {
	c, err := pgxconn.Acquire(ctx, db)
	if err != nil {
		return nil, nil, err
	}
	return pgxConn{c}, c.Release, nil
}

func (c pgxConn) sent() bool { return c.Sent() }

func (c pgxConn) query(ctx context.Context, st pgsql.Statement, explicit bool, setup ...pgsql.Statement) (value string, err error) {
	query := func(db pgxconn.Sender) error { return pgxconn.QueryRow(ctx, db, st, &value) }
	if explicit {
		_, err = c.InOwnTx(ctx, pgxconn.DefaultAccess, func(tx pgx.Tx) error {
			for _, step := range setup {
				if _, err := tx.Exec(ctx, step.SQL, step.Args...); err != nil {
					return err
				}
			}
			return query(tx)
		})
	} else {
		err = c.Autocommit(ctx, func() error { return query(c) })
	}
	return value, err
}
