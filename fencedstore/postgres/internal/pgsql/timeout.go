package pgsql

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// DefaultIdle is the default idle timeout of a transaction that runs the application's SQL.
const DefaultIdle = 30 * time.Second

// OwnIdle is the idle timeout of a transaction that runs only this library's SQL, such as a claim.
// It frees the transaction's locks if the client pauses before COMMIT.
const OwnIdle = 5 * time.Second

// Timeout returns the lesser of limit and the time until ctx's deadline. It ignores any lease in
// ctx, because a healthy holder keeps renewing its lease.
func Timeout(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return Shorten(limit, time.Until(deadline))
	}
	return limit
}

// CallerIdle returns the idle timeout for a transaction that the application began itself. It is at
// most the time until ctx's deadline.
func CallerIdle(ctx context.Context, limit time.Duration) time.Duration {
	// The deadline may be far off, and a paused holder would block the next holder until then. So
	// under a lock, also cap the timeout. A limit of 0 turns this cap off.
	if lease, known := fencedstore.Remaining(ctx); known && limit != 0 {
		return Timeout(ctx, max(lease, limit))
	}
	return Timeout(ctx, 0)
}

// Shorten lowers timeout to d, but not below a millisecond. A timeout of 0 counts as unlimited.
func Shorten(timeout, d time.Duration) time.Duration {
	d = max(d, time.Millisecond)
	if timeout == 0 {
		return d
	}
	return min(timeout, d)
}

// milliseconds converts timeout to a query parameter. A timeout of 0, which means none, becomes
// NULL.
func milliseconds(timeout time.Duration) any {
	if timeout == 0 {
		return nil
	}
	return max(timeout.Milliseconds(), 1)
}
