package postgres

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// After a failover a pool may hold sessions of the former primary, which is now read-only,
// while new connections reach the new one. Neither pgx nor database/sql discards them.

// refusesWrites reports whether err may come from a read-only session. A standby answers
// BEGIN READ WRITE with "feature not supported".
func refusesWrites(err error) bool {
	return err != nil && (hasCode(err, codeReadOnly) || hasCode(err, codeUnsupported))
}

func readOnly(err error) error { return fmt.Errorf("%w: %w", ErrReadOnly, err) }

// retryIfReadOnly runs try, which has no effect if it fails. If the session is read-only, it
// does so once more on a new connection.
func (ss *session) retryIfReadOnly(ctx context.Context, try func() error) error {
	err := ss.dropIfReadOnly(ctx, try())
	if ss.pool == nil || !errors.Is(err, ErrReadOnly) {
		return err
	}
	ss.release()
	next, connErr := openSession(ctx, ss.pool)
	if connErr != nil {
		ss.conn = nil
		return errors.Join(err, connErr)
	}
	*ss = *next
	return ss.dropIfReadOnly(ctx, try())
}

// dropIfReadOnly returns err of a transaction that has ended. If the session, and not just
// that transaction, is read-only, it returns an ErrReadOnly and has the pool reconnect.
func (ss *session) dropIfReadOnly(ctx context.Context, err error) error {
	if !refusesWrites(err) {
		return err
	}
	probe := &pgx.Batch{}
	probe.Queue(requireWritableSQL)
	if !hasCode(ss.SendBatch(ctx, probe).Close(), codeReadOnly) {
		return err
	}
	if ss.pool != nil {
		_ = ss.conn.Close(ctx)
		resetPool(ss.pool)
	}
	return readOnly(err)
}

// resetEvery keeps a database that stays read-only usable for the pool's readers.
const resetEvery = time.Second

var recentResets sync.Map // *pgxpool.Pool to *sync.Once

func resetPool(pool *pgxpool.Pool) {
	entry, _ := recentResets.LoadOrStore(pool, new(sync.Once))
	once, _ := entry.(*sync.Once)
	once.Do(func() {
		pool.Reset()
		time.AfterFunc(resetEvery, func() { recentResets.Delete(pool) })
	})
}

// dropIfReadOnly marks a read-only connection as bad. database/sql repeats a call that
// returns driver.ErrBadConn on other connections, the last time on a new one.
func (c *sqlConn) dropIfReadOnly(ctx context.Context, err error) error {
	if !refusesWrites(err) || !hasCode(c.Run(ctx, requireWritableSQL), codeReadOnly) {
		return err
	}
	c.bad = true
	return &refusal{readOnly(err), driver.ErrBadConn}
}
