// Package claimpool finds a connection for a claim. If the pool is exhausted, it opens a spare: an
// extra connection outside the pool.
//
// Just waiting for the pool could deadlock, because every connection may belong to a transaction
// that is waiting for this claim.
package claimpool

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/internal/panics"
	"github.com/fenced-go/fenced/internal/retry"
)

// Usage describes how full a pool is.
type Usage interface {
	// Size returns the maximum number of connections, or 0 if it is unknown.
	Size() int
	// Exhausted reports whether all connections are known to be in use.
	Exhausted() bool
}

// Pool hands out connections of type C.
type Pool[C any] interface {
	Usage
	// Acquire takes a connection. An error means that no claim was sent.
	Acquire(ctx context.Context) (conn C, release func(), err error)
	// SpareSource returns a way to open extra connections, or nil if claims must stay within the
	// pool.
	SpareSource() SpareSource[C]
}

// SpareSource opens extra connections outside a pool. It is used as a map key, so two sources must
// be equal if they belong to the same pool.
type SpareSource[C any] interface {
	// OpenSpare returns a pool of one connection with the same settings. It does not connect.
	OpenSpare() (spare Pool[C], closeSpare func(), err error)
}

// Lane selects one of a pool's two spare connections. There are two so that quick work does not
// queue behind a blocked claim.
type Lane int

const (
	// SingleLane selects the extra connection that unbatched claims use when the pool is exhausted.
	// They get their own because they may block on an older holder's transaction.
	SingleLane Lane = iota
	// GroupLane selects the spare connection for work that must not queue behind a blocked claim,
	// such as Postgres' batched claims and MySQL's evictions.
	GroupLane
)

const (
	// spareDelay is how long a claim waits for an exhausted pool before it opens an extra
	// connection.
	spareDelay = 100 * time.Millisecond
	// spareRetryInterval is the pause after a spare has failed to connect, for example because the
	// server is at max_connections.
	spareRetryInterval = time.Second
)

// Acquire takes a connection from pool. If the pool stays exhausted, Acquire falls back to one of
// two extra connections outside the pool. The lane argument says which of the two.
func Acquire[C any](ctx context.Context, pool Pool[C], lane Lane) (conn C, release func(), err error) {
	source := pool.SpareSource()
	if source == nil {
		return pool.Acquire(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	delay := spareDelay
	if spares.isOpen(spareKey{source, lane}) && pool.Exhausted() {
		delay = 0
	}
	hedged := make(chan *spareConn[C], 1)
	var relay panics.Relay
	timer := time.AfterFunc(delay, func() {
		defer cancel()
		defer close(hedged)
		defer relay.Catch()
		hedged <- awaitSpare(ctx, pool, source, lane)
	})
	conn, release, err = pool.Acquire(ctx)
	if timer.Stop() {
		return conn, release, err
	}
	cancel()
	switch spare := <-hedged; {
	case relay.Caught():
		if err == nil {
			release()
		}
		relay.Raise()
	case spare == nil:
	case err != nil:
		return spare.conn, spare.release, nil
	default:
		spare.release()
	}
	return conn, release, err
}

// awaitSpare waits until pool is exhausted and a spare connection is available, and returns the
// spare. It returns nil if ctx ends first.
func awaitSpare[C any](ctx context.Context, pool Usage, source SpareSource[C], lane Lane) *spareConn[C] {
	for {
		pause := spareDelay
		if pool.Exhausted() {
			if conn, err := acquireSpare(ctx, source, lane); err == nil {
				return conn
			}
			pause = spareRetryInterval
		}
		if !retry.Wait(ctx, pause) {
			return nil
		}
	}
}
