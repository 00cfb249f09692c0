package postgres

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// session is the one connection that a call uses from its first statement to
// its last: guarded work never takes a second one.
type session struct {
	DB
	conn *pgx.Conn     // nil when DB does not show it
	pool *pgxpool.Pool // nil unless DB was taken from it
}

// sender is a connection or a transaction.
type sender interface {
	SendBatch(ctx context.Context, b *pgx.Batch) pgx.BatchResults
}

// release gives a pool its connection back. Only the first call counts.
func (ss *session) release() {
	if c, ok := ss.DB.(*pgxpool.Conn); ok && ss.pool != nil {
		c.Release()
	}
}

// retried repeats try after a serialization failure, and after replacing a read-only session.
func (ss *session) retried(ctx context.Context, try func() error) error {
	return ss.retryIfReadOnly(ctx, func() error { return retried(try) })
}

// session takes a connection. An error means that nothing was sent.
func (s *Store) session(ctx context.Context) (*session, error) {
	return openSession(ctx, s.db)
}

func openSession(ctx context.Context, db DB) (*session, error) {
	if err := live(ctx); err != nil {
		return nil, err
	}
	ss, err := connected(ctx, db)
	if err != nil {
		return nil, err
	}
	if ss.inTransaction() {
		ss.release()
		return nil, invalid("db", "is a connection with an open transaction: end it first, or use Guard")
	}
	forgetUnreplicated(ss.conn)
	return ss, nil
}

// inTransaction reports whether the connection has an open transaction: what is sent would
// become part of it, and would not be committed when the server reports it as done.
func (ss *session) inTransaction() bool {
	return ss.alive() && ss.conn.PgConn().TxStatus() != 'I'
}

func connected(ctx context.Context, db DB) (*session, error) {
	switch db := db.(type) {
	case *pgxpool.Pool:
		c, err := db.Acquire(ctx)
		if err != nil {
			return nil, err
		}
		return &session{DB: c, conn: c.Conn(), pool: db}, nil
	case *pgxpool.Conn:
		return &session{DB: db, conn: db.Conn()}, nil
	case *pgx.Conn:
		return &session{DB: db, conn: db}, nil
	default:
		return &session{DB: db}, nil
	}
}

// alive reports whether the connection is known to be in step with its server. If it still
// is after an error that the server did not send, the client found that error before it
// sent anything.
func (ss *session) alive() bool { return ss.conn != nil && !ss.conn.IsClosed() }

// sent reports whether a call may have reached the server before it failed.
func (ss *session) sent() bool { return !ss.alive() }

// errNoTx is for a wrapper that does not pass batches on as they are.
var errNoTx = errors.New("the DB does not pass on Batch.BeginTx")

// begin sends a batch that begins a transaction. When anything in it fails, the
// transaction has ended.
func (ss *session) begin(ctx context.Context, b *pgx.Batch) (pgx.Tx, error) {
	br := ss.SendBatch(ctx, b)
	tx, err := br.Tx(), br.Close()
	if tx == nil {
		return nil, errors.Join(err, errNoTx)
	}
	if err != nil {
		rollback(ctx, tx)
		return nil, err
	}
	return tx, nil
}

// ownIdle bounds how long a transaction without statements of the caller's may be idle.
const ownIdle = 5 * time.Second

// beginOwn begins a READ COMMITTED transaction for statements of this package. If the
// client is paused, even right before COMMIT, the server ends the transaction after
// ownIdle, and so frees its locks.
func (ss *session) beginOwn(ctx context.Context) (tx pgx.Tx, err error) {
	err = ss.retryIfReadOnly(ctx, func() error {
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{IsoLevel: pgx.ReadCommitted, AccessMode: pgx.ReadWrite})
		b.Queue(idleSQL, milliseconds(remainder(ctx, ownIdle)))
		tx, err = ss.begin(ctx, b)
		return err
	})
	return tx, err
}
