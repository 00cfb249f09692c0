package fencedlock

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
)

// Elect campaigns for resource and calls fn while it leads, again after every
// loss, until ctx ends or fn is done. It is [Locker.Do] in a loop, for the one
// process of many that does something all the time.
//
// fn leads until its context ends; it should return soon then. If the lock was lost,
// Elect campaigns again, whatever fn returned. If not, fn has resigned: Elect releases
// the lock and returns fn's error. So handle temporary failures, such as a database
// that is down, within fn. While Redis cannot be reached, or a store does not claim for
// whatever reason, a missing schema included, Elect keeps trying, less often as time
// goes by; Options.Logger and Hooks.AcquireFailed are told why. It returns at once the
// errors that trying again cannot cure: [ErrConfig], [ErrInvalidArgument],
// [ErrUnexpectedReply] and [ErrClosed]. When ctx ends while it does not lead, the error
// matches ctx.Err.
func (l *Locker) Elect(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	for try := 1; ; try++ {
		t := l.hold(ctx, resource, opts, waitForElection, fn)
		lost := errors.Is(t.release, ErrLost) && !errors.Is(t.release, ErrClosed)
		err := t.err()
		switch {
		case t.held && !lost, !t.held && (final(t.acquire) || errors.Is(err, ctx.Err())):
			return err
		case t.held:
			try = 1
		default:
			l.opts.Logger.WarnContext(ctx, "fencedlock: campaign failed, trying again", "resource", resource, "err", err)
		}
		if stopped := l.sleep(ctx, retry.Backoff(try)); stopped != nil {
			return joinErrors("elect", resource, stopped, err)
		}
	}
}

// final reports whether trying again is of no use.
func final(err error) bool {
	return errors.Is(err, ErrConfig) || errors.Is(err, ErrInvalidArgument) || errors.Is(err, ErrUnexpectedReply) || errors.Is(err, ErrClosed)
}
