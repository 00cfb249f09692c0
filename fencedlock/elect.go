package fencedlock

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
)

// Elect makes one of several processes the leader. It is [Locker.Do] in a loop: it waits for
// resource, calls fn while it holds the lock, and campaigns again after every loss. It returns when
// ctx ends or fn resigns.
//
// fn should return soon after its context ends. If the lock was lost, Elect ignores fn's result and
// campaigns again. If fn returns while the lock is held, it has resigned: Elect releases the lock
// and returns fn's error. So handle temporary failures, such as a database that is down, inside fn.
//
// Elect keeps trying, with a backoff, while Redis is unreachable or a store fails to claim, even
// for a missing schema. It reports the reason to Options.Logger and Hooks.AcquireFailed. It returns
// at once if retries cannot help: on [ErrConfig], [ErrInvalidArgument], [ErrUnexpectedReply] and
// [ErrClosed]. If ctx ends during a campaign, the error matches ctx.Err.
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
