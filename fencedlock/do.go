package fencedlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
)

// Do acquires resource as [Locker.Acquire] does, calls fn, and releases the lock. It also releases
// if fn panics or calls runtime.Goexit. fn is called only after every store has claimed the fence.
//
// ctx bounds both the wait and the work. To bound the wait alone, call
// [Locker.Acquire] with a context of its own, and work under [Lock.Context].
//
// fn gets the lock's fence and a context made by [Lock.Context] from ctx. It should return soon
// after that context ends. The lock is renewed until fn returns, even if ctx has ended.
//
// Do returns the error of fn, joined with that of [Lock.Release]. So an error does
// not mean that the work was not done: if fn returned nil but the lock was lost
// meanwhile, or could not be released, Do returns that [ErrLost] or
// [ErrUnavailable].
func (l *Locker) Do(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.run(ctx, resource, opts, waitForLock, fn)
}

// TryDo is Do without the wait: when somebody else holds the resource it returns a
// *[HeldError] at once, and fn is not called. It is for a job that starts on every
// replica of a service but that only one of them should do; with Do, each would do it in
// turn. [AcquireOptions.KeepFor] also turns away replicas that start a little late. If
// the replica that got the lock fails or dies, no other does the job: where it must be
// done, use Do, and have fn skip what is done already.
func (l *Locker) TryDo(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.run(ctx, resource, opts, noWait, fn)
}

func (l *Locker) run(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	t := l.hold(ctx, resource, opts, mode, fn)
	return t.err()
}

// tenure is how the parts of a Do went.
type tenure struct {
	held                   bool // fn was called
	acquire, work, release error
}

func (t *tenure) err() error {
	switch {
	case !t.held:
		return t.acquire
	case t.work == nil:
		return t.release
	case t.release == nil || errors.Is(t.work, t.release):
		return t.work
	}
	return fmt.Errorf("%w; %w", t.work, t.release)
}

func (l *Locker) hold(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, f fencedstore.Fence) error) tenure {
	k, err := l.acquireOne(ctx, resource, opts, mode)
	if err != nil {
		return tenure{acquire: err}
	}
	return l.workUnder(ctx, k, k, func(ctx context.Context) error { return fn(ctx, k.fence) })
}

var errNotReturned = errors.New("fencedlock: the function panicked or ended its goroutine")

// releasable is a Lock or a LockSet.
type releasable interface {
	Context(parent context.Context) (context.Context, context.CancelFunc)
	Release(ctx context.Context) error
}

// workUnder calls fn and then releases k, also after a panic. first stands for k in hooks and the log.
func (l *Locker) workUnder(ctx context.Context, k releasable, first *Lock, fn func(ctx context.Context) error) (t tenure) {
	t.held = true
	cancel, returned := func() {}, false
	defer func() {
		defer cancel()
		t.release = k.Release(ctx)
		if !returned && t.release != nil {
			l.opts.Logger.WarnContext(ctx, "fencedlock: lock not released after a panic", "fence", first.fence, "err", t.release)
		}
	}()
	var work context.Context
	work, cancel = k.Context(ctx) // calls a hook, which may panic
	t.work = errNotReturned
	defer func() { first.events().worked(t.work) }()
	t.work = fn(work)
	returned = true
	return t
}
