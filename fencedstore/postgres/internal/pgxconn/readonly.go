package pgxconn

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// After a failover a pool may hold sessions of the former primary, which is now read-only,
// while new connections reach the new primary. pgx does not discard those sessions.

// RetryIfReadOnly runs try, which must have no effect if it fails. If the session is read-only and
// c is from a pool, it runs try once more on another connection.
func (c *Conn) RetryIfReadOnly(ctx context.Context, try func() error) error {
	err := c.DropIfReadOnly(ctx, try())
	if c.pool == nil || !errors.Is(err, pgerr.ErrReadOnly) {
		return err
	}
	c.Release()
	next, connErr := Acquire(ctx, c.pool)
	if connErr != nil {
		c.conn = nil
		return errors.Join(err, connErr)
	}
	*c = *next
	return c.DropIfReadOnly(ctx, try())
}

// DropIfReadOnly resets the pool if err was caused by a read-only session, as after a failover. It
// returns err, wrapped in ErrReadOnly if the session is read-only.
//
// End the failed transaction first, because DropIfReadOnly may query the server.
func (c *Conn) DropIfReadOnly(ctx context.Context, err error) error {
	if !pgerr.MayBeFormerPrimary(err) && !pgerr.MayBeOutdatedClaim(err) {
		return err
	}
	// Ask the server, because a READ ONLY transaction on a writable session fails in the same way.
	probe := &pgx.Batch{}
	probe.Queue(pgsql.RequireWritable)
	if !pgerr.HasCode(c.SendBatch(ctx, probe).Close(), pgerr.CodeReadOnly) {
		return err
	}
	if c.pool != nil {
		resetPool(c.pool)
	}
	return pgerr.AsReadOnly(err)
}

// resetEvery is the minimum time between two resets of a pool. Without it, every refused write to a
// database that stays read-only would close all connections.
const resetEvery = time.Second

// recentResets has a *sync.Once for each *pgxpool.Pool that was reset within the last resetEvery.
// It is global because RunOnce takes a bare pool, with no Store to keep this state.
var recentResets sync.Map

func resetPool(pool *pgxpool.Pool) {
	entry, _ := recentResets.LoadOrStore(pool, new(sync.Once))
	once, _ := entry.(*sync.Once)
	once.Do(func() {
		pool.Reset()
		time.AfterFunc(resetEvery, func() { recentResets.Delete(pool) })
	})
}
