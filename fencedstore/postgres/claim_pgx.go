package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
)

// newPgxClaimPool uses claimDB if it is set, and otherwise db.
func newPgxClaimPool(db, claimDB DB) claimPool {
	if claimDB != nil {
		db = claimDB
	}
	switch db := db.(type) {
	case *pgxpool.Pool:
		return pgxClaimPool{pool: db, spare: claimDB == nil}
	case interface{ PgConn() *pgconn.PgConn }, interface{ Conn() *pgx.Conn }:
		return &pgxClaimDB{db: db, turn: make(chan struct{}, 1)}
	}
	return &pgxClaimDB{db: db}
}

type pgxClaimPool struct {
	pool  *pgxpool.Pool
	spare bool
}

func (p pgxClaimPool) acquire(ctx context.Context) (claimConn, error) {
	return openSession(ctx, p.pool)
}

func (pgxClaimPool) shared() bool { return true }

func (p pgxClaimPool) size() int { return int(p.pool.Stat().MaxConns()) }

func (p pgxClaimPool) exhausted() bool {
	stat := p.pool.Stat()
	return stat.AcquiredConns() >= stat.MaxConns()
}

func (p pgxClaimPool) spareSource() spareSource {
	if p.spare {
		return p
	}
	return nil
}

func (p pgxClaimPool) openSpare() (claimPool, func(), error) {
	config := p.pool.Config()
	config.MaxConns, config.MinConns, config.MinIdleConns = 1, 0, 0
	spare, err := pgxpool.NewWithConfig(context.Background(), config)
	return pgxClaimPool{pool: spare}, spare.Close, err
}

// pgxClaimDB is a single connection, or a wrapper of which nothing is known.
type pgxClaimDB struct {
	db   DB
	turn chan struct{} // serializes claims on a single connection; nil for a wrapper
}

func (p *pgxClaimDB) acquire(ctx context.Context) (claimConn, error) {
	if p.turn == nil {
		return openSession(ctx, p.db)
	}
	select {
	case p.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ss, err := openSession(ctx, p.db)
	if err != nil {
		<-p.turn
		return nil, err
	}
	return releaseHook{ss, func() { <-p.turn }}, nil
}

func (*pgxClaimDB) shared() bool             { return false }
func (*pgxClaimDB) size() int                { return 0 }
func (*pgxClaimDB) exhausted() bool          { return false }
func (*pgxClaimDB) spareSource() spareSource { return nil }

// query implements claimConn.
func (ss *session) query(ctx context.Context, st statement, explicit bool) (value string, err error) {
	query := func(db sender) error {
		b := &pgx.Batch{}
		b.Queue(st.sql, st.args...).QueryRow(func(row pgx.Row) error { return row.Scan(&value) })
		return db.SendBatch(ctx, b).Close()
	}
	if explicit {
		err = ss.inOwnTx(ctx, query)
	} else {
		err = ss.retryIfReadOnly(ctx, func() error { return query(ss) })
	}
	if err == nil {
		err = replicated(ss.conn)
	}
	return value, err
}

func (ss *session) inOwnTx(ctx context.Context, fn func(tx sender) error) error {
	tx, err := ss.beginOwn(ctx)
	if err != nil {
		return err
	}
	defer rollback(ctx, tx)
	if err := fn(tx); err != nil {
		return err
	}
	return tx.Commit(ctx)
}
