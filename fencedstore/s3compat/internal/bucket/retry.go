package bucket

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

const (
	// MaxTries bounds the tries of a request, unless they fail in an outage. The pauses in
	// between add up to about a second.
	MaxTries = 8
	// minRate is how fast data has to move, in bytes a second. Slow transfers share it. A request
	// that is slower is taken for one whose connection is dead.
	minRate = 64 << 10
	// maxSlowdown bounds how many times longer a transfer may take than it may alone.
	maxSlowdown = 64
	// maxJoinSize is for how many bytes a store is given time to join the parts of an upload.
	// AWS speaks of minutes.
	maxJoinSize = 600 * minRate
)

// Retry calls try until it succeeds or fails for good. It waits out an outage until ctx ends
// or SettleTimeout has passed.
func (b *Bucket) Retry(ctx context.Context, try func() error) error {
	var err error
	end := time.Now().Add(b.SettleTimeout)
	for i := 0; i < MaxTries || (b.isOutage(err) && time.Now().Before(end)); i++ {
		if ctxErr := Pause(ctx, i); ctxErr != nil {
			if isInconsistentRead(err) {
				return ctxErr // too few reads have confirmed it
			}
			return errors.Join(ctxErr, err)
		}
		if err = try(); !Retryable(err) {
			break
		}
	}
	return err
}

// Retryable reports whether a request which failed with err may succeed a moment later.
func Retryable(err error) bool {
	switch {
	case isInconsistentRead(err):
		return true
	case errors.Is(err, ErrNotModified), errors.Is(err, errCompressed), errors.Is(err, s3err.ErrVersion), errors.Is(err, s3err.ErrConditionsUnsupported):
		return false
	}
	c := Classify(err)
	return c == Again || c == Ambiguous
}

// isInconsistentRead reports whether a read was answered with something torn or outdated.
func isInconsistentRead(err error) bool {
	return errors.Is(err, register.ErrCorrupt) || errors.Is(err, s3err.ErrRegisterGone)
}

// isOutage reports whether a repeatable error says that the store is down or overloaded. An
// endpoint that has never answered is more likely misspelt.
func (b *Bucket) isOutage(err error) bool {
	status, code := Status(err)
	switch {
	case isInconsistentRead(err), IsTransient(err), isUnsent(err) && !isDialError(err):
		return false
	case status == 0:
		return b.reached.Load()
	}
	return isOverloaded(status, code)
}

// timeoutFor is how long size bytes of data may take, alone on the link. It does not
// look at how the data moves: what a transport has read of a body may still wait in
// its buffers, which hold megabytes.
func (b *Bucket) timeoutFor(size int64) time.Duration {
	return b.AttemptTimeout + time.Duration(size/minRate)*time.Second
}

// RetryWithTimeout is Retry for a request with size bytes of data. Each try has a time limit; in the
// SDK it would last as long as its connection.
func (b *Bucket) RetryWithTimeout(ctx context.Context, size int64, try func(ctx context.Context) error) error {
	var lastErr error
	return b.Retry(ctx, func() error {
		lastErr = b.tryWithTimeout(ctx, size, lastErr, try)
		return lastErr
	})
}

// tryWithTimeout calls try once. last is the error of the previous try. A dead connection and a
// slow, shared link look the same at first, so only a try after a timeout waits for its share.
func (b *Bucket) tryWithTimeout(ctx context.Context, size int64, lastErr error, try func(ctx context.Context) error) error {
	limit := b.timeoutFor(size)
	if errors.Is(lastErr, context.DeadlineExceeded) {
		size *= 2 // the kernel still sends what it has buffered of the previous try
		limit = b.timeoutFor(size * maxSlowdown)
	}
	attemptCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	if size == 0 {
		return try(attemptCtx)
	}
	return b.transfer(attemptCtx, size, try)
}

// transfer calls try, and ends it once AttemptTimeout has passed and then its share of minRate
// would have moved size bytes.
func (b *Bucket) transfer(ctx context.Context, size int64, try func(ctx context.Context) error) error {
	transferCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	slow := time.AfterFunc(b.AttemptTimeout, func() {
		b.waitAtSharedRate(transferCtx, size)
		cancel()
	})
	defer slow.Stop()
	err := try(transferCtx)
	if errors.Is(err, context.Canceled) && transferCtx.Err() != nil && ctx.Err() == nil {
		return fmt.Errorf("s3compat: a transfer of %d bytes was too slow: %w", size, context.DeadlineExceeded)
	}
	return err
}

// waitAtSharedRate returns when size bytes have had their time, or ctx ends. Only transfers that wait
// here share minRate, so those that a fast link carries do not delay the end of a dead one.
func (b *Bucket) waitAtSharedRate(ctx context.Context, size int64) {
	const ticksPerSecond = 10
	b.slowTransfers.Add(1)
	defer b.slowTransfers.Add(-1)
	ticks := time.Tick(time.Second / ticksPerSecond)
	for ; size > 0; size -= minRate / ticksPerSecond / b.slowTransfers.Load() {
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
	}
}

// Pauses before a repetition are random, up to a bound that doubles.
const (
	firstPause = 4 * time.Millisecond
	maxPause   = 500 * time.Millisecond
)

// Pause waits before attempt i; the first comes at once, and none after ctx.
func Pause(ctx context.Context, i int) error {
	if i > 0 {
		bound := min(firstPause<<min(i, 10), maxPause)
		timer := time.NewTimer(bound/2 + rand.N(bound/2))
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	if err := Ended(ctx); err != nil {
		return storekit.WithCause(ctx, err)
	}
	return nil
}

// Ended is the error of a context whose time is over, also when its timer has not fired
// yet.
func Ended(ctx context.Context) error {
	if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !time.Now().Before(deadline) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

// How long the clean-up after a failure may take: in all, and after the caller's context
// has ended.
const (
	CleanUpWithin = 10 * time.Second
	CleanUpAfter  = time.Second
)

// CleanUpContext returns the context of such a clean-up, which outlives ctx a little.
func CleanUpContext(ctx context.Context) (context.Context, context.CancelFunc) {
	longer, cancel := context.WithTimeout(context.WithoutCancel(ctx), CleanUpWithin)
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(CleanUpAfter, cancel) })
	return longer, func() { stop(); cancel() }
}
