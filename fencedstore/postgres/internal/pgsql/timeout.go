package pgsql

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// A timeout of 0 means none, here and in every statement.

// DefaultIdle is the idle timeout of a transaction with statements of the caller's.
const DefaultIdle = 30 * time.Second

// OwnIdle is the idle timeout of a transaction without statements of the caller's. It frees the
// locks of a client that is paused, even right before COMMIT.
const OwnIdle = 5 * time.Second

// Timeout is the lesser of limit and the time until ctx ends. The rest of a lease is no bound,
// because a healthy holder renews the lease.
func Timeout(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return Shorten(limit, time.Until(deadline))
	}
	return limit
}

// CallerIdle is the idle timeout for a transaction that the caller began, which has no options. It
// is at most the rest of the lease or limit, whichever is longer, unless limit is 0.
func CallerIdle(ctx context.Context, limit time.Duration) time.Duration {
	if lease, known := fencedstore.Remaining(ctx); known && limit != 0 {
		return Timeout(ctx, max(lease, limit))
	}
	return Timeout(ctx, 0)
}

// Shorten lowers timeout to d, but not below a millisecond.
func Shorten(timeout, d time.Duration) time.Duration {
	d = max(d, time.Millisecond)
	if timeout == 0 {
		return d
	}
	return min(timeout, d)
}

// milliseconds is a timeout as a parameter: NULL for none.
func milliseconds(timeout time.Duration) any {
	if timeout == 0 {
		return nil
	}
	return max(timeout.Milliseconds(), 1)
}
