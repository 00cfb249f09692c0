package fencedlock

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

// Do waits for the lock on resource, calls fn, and releases the lock. Give your queries the context
// that fn gets: it carries the lock's fence, and ends when the call returns or the lock is lost
// (see [Lock.Context]). opts may be nil.
//
// Do acquires as [Locker.Acquire] does, so fn is called only after every store has claimed the
// fence. ctx bounds both the wait and the work, and [Options].MaxWait the wait alone.
//
// fn should return soon after its context ends. If a store refuses the fence, fn should return that
// error. Until fn returns, Do keeps renewing the lock, even after ctx has ended or a write was
// refused. If fn panics or calls runtime.Goexit, the lock is released.
//
// If fn fails, Do returns its error, joined with that of [Lock.Release]. If fn returns nil, so does
// Do, which only logs a failed release. But Do returns [ErrLost] in two cases:
//
//   - The lock ended while fn ran, so fn may have stopped early.
//   - The release finds the lock gone, and the stores do not confirm that no successor has claimed.
//     They get six seconds with default options. A lock without stores has no such proof.
//
// Do also returns the error of the release if a store has refused the fence, and fn has ignored that.
//
// # SQL without the context
//
// If the lock's stores include Postgres or MySQL, wrapped handles refuse a write that fn sends with a
// context that has no fence. The write fails with [fencedstore.ErrNoFence], which is also logged to
// slog.Default. For a write that needs no lock, use [fencedstore.WithoutFences].
//
// CALL, TRUNCATE and DDL count as writes, and a SELECT never does. The check reads the call stack,
// so it misses the goroutines that fn starts.
//
// # Work that finishes later
//
// Whatever keeps the context of fn is canceled when Do returns, and Do does not report that. Examples
// are an asynchronous producer, a cached client, and a request that outer middleware still uses.
// Start such work after the call, with the outer context. If that is a request's context, and the
// work outlasts the request, pass context.WithoutCancel of it. In middleware, restore the request.
//
// Or give that work fencedstore.WithoutFences(context.WithoutCancel(ctx)), whose writes are
// unguarded. With WithoutCancel alone, a late write succeeds only until the next holder takes the
// lock, so a test with one holder misses the mistake.
func (l *Locker) Do(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.do(ctx, resource, opts, waitForLock, fn)
}

// TryDo is like Do, but does not wait. If somebody else holds the resource, it returns a
// *[HeldError] at once, and fn is not called. A lock inside fn can return the same error, so let fn
// note that it has begun, as the example does. The context of fn ends when the call returns.
//
// Use it for a job that starts on every replica of a service, but should run on only one. With Do,
// all replicas would run the job, one after another. Set [AcquireOptions.KeepFor] to also turn away
// replicas that start a little late, and [AcquireOptions.MaxHold] to end a job that hangs.
//
// TryDo can leave a job half done. If the holder fails, dies, or loses the lock to a pause or a
// restart of Redis, the other replicas have already left. If the job must finish, make fn skip
// finished work, and then call Do without KeepFor until it returns nil. If fn cannot skip finished
// work, keep TryDo, and alert on its errors.
func (l *Locker) TryDo(ctx context.Context, resource string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.do(ctx, resource, opts, noWait, fn)
}

func (l *Locker) do(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	k, err := l.acquireOne(ctx, resource, opts, mode)
	if err != nil {
		return err
	}
	return k.work(ctx, fn).err()
}

// Acquire waits until resource is free, takes the lock, and claims its fence at every store. ctx
// bounds only this call: the lock outlives it, so call [Lock.Release] when the work is done. opts may
// be nil.
//
// The lock alone guards no write, because ctx does not carry its fence. Give your queries the
// context from [Lock.Context], as the example "LockAndUnlock" does. The Locker logs a warning
// about a lock that has guarded nothing. If a lock is not meant to guard a write, silence the
// warning by calling [Lock.Fence] instead of Lock.Context.
//
// # Errors
//
// After any error the lock is nil and nothing is held.
//
// If ctx ends first, the error matches ctx.Err() and the result of [fencedstore.Cause]. If the
// resource was held when Redis last answered, it also matches [ErrHeld]. Acquire sends nothing if
// ctx has already ended, and tries once if ctx is about to end. After [Options].MaxWait, the error
// matches ErrHeld, but not context.DeadlineExceeded or context.Canceled.
//
// Acquire also waits while Redis is unavailable, and logs that every 15 s.
// It returns [ErrUnavailable] after Options.MaxOutage, or after up to four tries if Redis has never
// answered an acquire of this Locker. If Redis refuses a login that has worked before, Acquire
// returns [ErrConfig] after 10 s, unless MaxOutage is set.
//
// If the reply to a request was lost, Acquire releases the lock that it may have got. If Redis does
// not confirm that release, the error also matches [fencedstore.ErrUnknownOutcome], and the resource
// may stay locked for one TTL.
//
// The error is an [ErrReentrant] if ctx already carries the lock on resource, or if a "fenced run"
// that has started the program holds that lock. It is an [ErrLost] if the lease ended before the
// stores had claimed. Other errors are [ErrInvalidArgument], [ErrConfig], [ErrClosed],
// [ErrUnexpectedReply], [ErrNotReplicated], and those of the stores.
//
// # Waiting
//
// Waiters are served in the order of arrival, unless Options.Unfair is set. Waiters of one Locker
// share one position in Redis' queue, and up to eight of them get the lock in a row before the next
// process does. Once its calls begin to give up, a Locker serves fewer in a row, so that an
// overloaded process does not starve the others.
//
// An overloaded name would go only to calls that are about to reach their deadlines. So once two
// holders in a row have missed theirs after a long wait, waiters with too little time left for the
// usual work lose their turn. They get the lock only if nobody else waits, and otherwise fail at their
// deadlines, like any call that has waited too long.
//
// A lock with less than half of its TTL left is renewed before Acquire returns it.
//
// # Migrations and tests
//
// A lock around the migrations that install a store's schema cannot be fenced. Give it an empty
// AcquireOptions.Stores, and run the migrations with a context that has no fence.
//
// In a test that imitates a crash by never releasing, set AcquireOptions.MaxHold, or the lock is
// renewed forever.
func (l *Locker) Acquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return handOut(l.acquireOne(ctx, resource, opts, waitForLock))
}

// TryAcquire is like Acquire, but does not wait. If somebody else holds the resource, it returns a
// *[HeldError] at once. It never jumps the queue: a free resource goes to the first waiter, if
// there is one.
//
// In an outage, it returns [ErrUnavailable] after up to four tries. That takes about 12 s if dials
// hang.
func (l *Locker) TryAcquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return handOut(l.acquireOne(ctx, resource, opts, noWait))
}

// acquireOne acquires a single lock, through the same code path as AcquireMany.
func (l *Locker) acquireOne(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode) (*Lock, error) {
	a, err := l.newAcquisition(ctx, []string{resource}, opts, mode)
	if err != nil {
		return nil, err
	}
	if err := l.checkReentry(ctx, resource); err != nil {
		return nil, err
	}
	if err := a.run(ctx); err != nil {
		return nil, err
	}
	return a.members[0].lock, nil
}
