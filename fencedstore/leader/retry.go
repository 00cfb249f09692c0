package leader

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/refusals"
	"github.com/fenced-go/fenced/internal/retry"
)

const (
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 2 * time.Second
)

// withRetry calls attempt until it succeeds, its error is final, or ctx ends.
func withRetry(ctx context.Context, attempt func() error) error {
	var previous error
	for i := 0; ; i++ {
		err := attempt()
		if err == nil || isFinal(err) {
			return err
		}
		if ended := storekit.ContextErr(ctx); ended != nil {
			if errors.Is(err, ctx.Err()) { // ctx interrupted this attempt, so include the previous, more useful error
				return errors.Join(previous, storekit.WithCause(ctx, err))
			}
			return errors.Join(err, ended)
		}
		previous = err
		if !retry.Wait(ctx, retry.Exponential(minRetryDelay, maxRetryDelay, i)) {
			return errors.Join(err, storekit.ContextErr(ctx))
		}
	}
}

// isFinal reports whether a retry cannot fix err. Unknown errors count as transient, because
// electors and stores have no common way to flag a permanent error.
func isFinal(err error) bool {
	return refusals.Is(err) || errors.Is(err, ErrDeposed) || errors.Is(err, remote.ErrForbidden) ||
		errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, fencedstore.ErrInvalidFence)
}
