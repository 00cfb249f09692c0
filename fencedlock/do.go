package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/footprint"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Do waits for the lock on resource, calls fn, and releases the lock. Give your queries the context
// that fn gets: it carries the lock's fence, and ends when the call returns or the lock is lost
// (see [Lock.Context]). opts may be nil.
//
// Do acquires as [Locker.Acquire] does, so fn is called only after every store has claimed the
// fence. ctx bounds both the wait and the work. If ctx has a deadline, also set [Options].MaxWait,
// which bounds the wait alone.
//
// fn should return soon after its context ends. If a store refuses the fence, fn should return that
// error. Until fn returns, Do keeps renewing the lock, even after ctx has ended or a write was
// refused. If fn panics or calls runtime.Goexit, the lock is released.
//
// Do returns the error of fn, joined with that of [Lock.Release]. Even if fn has finished its work,
// Do can therefore return:
//
//   - [ErrLost], if the lock was lost meanwhile
//   - [ErrUnavailable], if the lock could not be released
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
// replicas that start a little late.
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
// Acquire also waits while Redis is unavailable. If Options.Logger is set, it logs that every 15 s.
// It returns [ErrUnavailable] after Options.MaxOutage, or after up to four tries if Redis has never
// answered an acquire of this Locker. If Redis refuses a login that has worked before, Acquire
// returns [ErrConfig] after 10 s, unless MaxOutage is set.
//
// If the reply to a request was lost, Acquire releases the lock that it may have got. If Redis does
// not confirm that release, the error also matches [fencedstore.ErrUnknownOutcome], and the resource
// may stay locked for one TTL.
//
// The error is an [ErrReentrant] if ctx already carries the lock on resource, and an [ErrLost] if
// the lease ended before the stores had claimed. Other errors are [ErrInvalidArgument],
// [ErrConfig], [ErrClosed], [ErrUnexpectedReply], [ErrNotReplicated], and those of the stores.
//
// # Waiting
//
// Waiters are served in the order of arrival, unless Options.Unfair is set. Waiters of one Locker
// share one position in Redis' queue, and up to eight of them get the lock in a row before the next
// process does. Once its calls begin to exceed MaxWait, a Locker serves fewer in a row, so that an
// overloaded process does not starve the others.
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

// TryAcquire is like Acquire, but does not wait. If somebody holds the resource, it returns a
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
	if err := a.run(ctx); err != nil {
		return nil, err
	}
	return a.members[0].lock, nil
}

// acquisition is the state of one call that acquires locks, until the call succeeds or has cleaned
// up. It has one member for each resource. Methods that return (*member, error) name the member
// that failed.
type acquisition struct {
	locker    *Locker
	mode      waitMode
	members   []*member       // sorted by resource
	first     member          // inline storage for members[0], to save an allocation
	one       [1]*member      // storage for members, if there is only one
	slots     []string        // AcquireAny only: the resources to choose from, sorted
	delivery  *delivery       // nil unless the call is DoTicket
	tx        *txClaim        // nil unless the call is DoTx
	ticketTTL time.Duration   // when receiving a hand-over: the longest that its Ticket may stay valid
	allHeld   bool            // AcquireAny only: the call is failing because every slot is held
	releases  cleanup.Receipt // tracks the background releases of locks that the call gave back
	stepBegan time.Duration   // when the call last began to request locks, or to claim
	maxWait   time.Duration   // 0 for no limit
	waits     waitStats       // time spent waiting for other holders
	late      lateStart       // storage for the first lock's lateStart, to save an allocation
	freeOnce  sync.Once       // makes freeStuckLocks run only once
	blocked   bool            // the call is waiting for another holder
	finished  bool            // the caller has the locks, or abort has run
}

// newAcquisition validates the arguments, and returns an acquisition that is ready to run. The
// caller must pass resources sorted and without duplicates.
func (l *Locker) newAcquisition(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*acquisition, error) {
	t, err := l.opts.terms(opts)
	if err != nil {
		return nil, err
	}
	if err := l.checkCall(ctx, "acquire", resources...); err != nil {
		return nil, err
	}
	if limit := l.backend.Capabilities().MaxTTL; limit > 0 && t.TTL > limit {
		return nil, invalid("AcquireOptions.TTL", fmt.Sprintf(
			"is %v, above the %v of Options.TTL, for which a node that restarts does not vote", t.TTL, limit))
	}
	if mode != noWait {
		if err := l.checkReentry(ctx, resources...); err != nil {
			return nil, err
		}
	}
	a := &acquisition{locker: l, mode: mode}
	if mode == waitForLock {
		a.maxWait = t.maxWait
	}
	for _, resource := range resources {
		a.add(l.newMember(observer{ctx, l.opts.Hooks}, resource, t, mode))
	}
	return a, nil
}

func (a *acquisition) add(m member) {
	m.index = len(a.members)
	if m.index > 0 {
		a.members = append(a.members, new(m))
		return
	}
	a.first = m
	a.members = append(a.one[:0], &a.first)
}

// run acquires all locks or none, and reports that to the hooks.
func (a *acquisition) run(ctx context.Context) error {
	for _, m := range a.members {
		m.events().acquiring()
	}
	defer a.releaseOnPanic()
	began := a.locker.now().Mono
	if failed, err := a.acquire(ctx, began); err != nil {
		a.members[0].lock.checkOverload(ctx)
		if ctx.Err() != nil {
			failed.events().interrupted(a.stepDuration())
		}
		err = a.abort(ctx, failed, err)
		if a.allHeld && errors.Is(err, ErrHeld) {
			err = &slotsHeldError{len(a.slots), err}
		}
		failed.events().acquireFailed(err)
		return err
	}
	waited := a.locker.now().Mono - began
	for _, m := range a.members {
		m.lock.acquiredAt = bridge.Now()
		m.events().acquired(Acquisition{Waited: waited, Attempts: m.attempts})
	}
	a.trackUsage()
	a.finished = true
	return nil
}

func (a *acquisition) beginStep() {
	a.stepBegan = a.locker.now().Mono
	a.blocked = false
}

// stepDuration returns how long the call has been waiting for Redis or the stores. It returns 0
// while the call waits for another holder.
func (a *acquisition) stepDuration() time.Duration {
	if a.blocked {
		return 0
	}
	return a.locker.now().Mono - a.stepBegan
}

// acquire takes the locks in Redis, and claims their fences at the stores.
func (a *acquisition) acquire(ctx context.Context, began time.Duration) (*member, error) {
	for i, m := range a.members {
		if done := m.events().waiting(a.mode, i, len(a.members)); done != nil {
			defer done()
		}
	}
	if failed, err := a.take(ctx); err != nil {
		return failed, err
	}
	a.noteLateStart(ctx, began)
	a.beginStep()
	leases := appendLeases(make([]*lease.Lease, 0, 1), a.members) // on the stack for a single lock
	a.locker.leases.Begin(leases...)
	if failed, err := a.claim(ctx); err != nil {
		return failed, err
	}
	// Slow replies or claims may have used up over half of a lease. Renew it before the work
	// starts.
	short := filter(a.members, func(m *member) bool { return m.lock.lease.IsShort() })
	if failed, err := a.renew(ctx, short); err != nil {
		return failed, err
	}
	i, err := a.locker.leases.Hold(leases...)
	return a.members[i], err
}

// renew renews the members' leases, and retries while Redis is unavailable. A lost lease is not
// returned as an error, so the caller must check the locks.
func (a *acquisition) renew(ctx context.Context, members []*member) (*member, error) {
	for batch := range slices.Chunk(members, backend.MaxBatch) {
		for attempt := 1; ; attempt++ {
			if ctx.Err() != nil {
				return batch[0], batch[0].joinErrors(contextError(ctx))
			}
			var again []*member
			var outage error
			for i, failure := range a.locker.leases.Renew(ctx, appendLeases(nil, batch)...) {
				switch err := batch[i].lock.renewError(ctx, failure); {
				case err == nil, errors.Is(err, ErrLost):
				case errors.Is(err, ErrUnavailable):
					again = append(again, batch[i])
					outage = err
				default:
					return batch[i], err
				}
			}
			batch = again
			if len(batch) == 0 {
				break
			}
			if stopped := a.locker.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
				last := batch[len(batch)-1]
				return last, last.joinErrors(stopped, outage)
			}
		}
	}
	return nil, nil
}

// abort cleans up after a failed acquire: it releases any locks that the call may have taken. It
// returns err, joined with any error of ctx or of the cleanup.
func (a *acquisition) abort(ctx context.Context, failed *member, err error) error {
	a.finished = true
	held := failed.isHeld(err)
	ended := ctx.Err() != nil
	refused := held || errors.Is(err, ErrTicketGone)
	timeout := cleanup.Grace
	if refused && !ended {
		timeout = a.locker.opts.CommandTimeout // Redis has just answered, so the releases are worth waiting for
	}
	errs := []error{err}
	if ended && !held {
		if !matchesContext(ctx, err) {
			errs = []error{contextError(ctx), err}
		}
		if failed.lastHeld != nil {
			errs = append(errs, failed.lastHeld)
		}
	}
	if err := a.undo(ctx, failed, timeout); err != nil {
		errs = append(errs, err)
	}
	if len(errs) == 1 {
		return err
	}
	return failed.joinErrors(errs...)
}

// undo releases the locks that a failed call may have taken.
func (a *acquisition) undo(ctx context.Context, failed *member, timeout time.Duration) error {
	// DoTicket keeps the resources locked if it can, so that the job can be retried with the same
	// ticket.
	if d := a.delivery; d != nil && !d.ticketExpiry.IsZero() {
		if set := a.lockSet(); set.Err() == nil {
			return d.returnLocks(ctx, set)
		}
	}
	a.locker.abandon(&a.releases, a.members)
	left := a.releases.Wait(timeout, nil)
	if left == nil {
		return nil
	}
	subject := "it"
	span := fmt.Sprintf("for %v now", left.Request.TTL)
	if left.Resource != failed.lock.fence.Resource {
		subject = fmt.Sprintf("%q", left.Resource)
	}
	if left.Request.Foreign && left.Request.TTL == MaxTTL {
		span = "until the ticket ends"
	}
	return fmt.Errorf("%s may be locked %s: %w", subject, span, fencedstore.ErrUnknownOutcome)
}

// releaseOnPanic releases the locks if a hook or a store panics or calls runtime.Goexit, because
// the caller then gets no Lock to release. It must be deferred.
func (a *acquisition) releaseOnPanic() {
	if a.finished {
		return
	}
	for _, m := range a.members {
		if m.attempts > 0 || m.lock.lease.State() != lease.Pending {
			// The panic may have come before we recorded a grant, so assume that we have the lock.
			m.footprint.Apply(footprint.OnMaybeGranted)
		}
	}
	_ = a.abort(context.Background(), a.members[0], nil)
	for _, m := range a.members {
		a.locker.waiters.Forget(m.lock.lease)
		m.events().released(nil)
	}
}

// work calls fn under the lock, and releases it.
func (k *Lock) work(ctx context.Context, fn func(ctx context.Context, f fencedstore.Fence) error) workResult {
	return workUnder(ctx, k, k, func(ctx context.Context) error { return fn(ctx, k.fence) })
}

var errNotReturned = errors.New("fencedlock: the function panicked or ended its goroutine")

// releasable is the lock or locks under which workUnder runs a function: a Lock, a LockSet, or
// DoTicket's wrapper around a LockSet.
type releasable interface {
	Context(parent context.Context) (context.Context, context.CancelFunc)
	Release(ctx context.Context) error
}

// workUnder calls fn and then releases k, even if fn panics. first is the first (or only) lock in
// k, and is used for warnings and the Worked hook.
func workUnder(ctx context.Context, k releasable, first *Lock, fn func(ctx context.Context) error) (t workResult) {
	cancel := func() {}
	returned := false
	defer func() {
		defer cancel()
		wasStopped := errors.Is(ctx.Err(), context.Canceled)
		failed := !returned || t.work != nil
		if first.tx != nil { // a failed commit does not undo the writes that have bypassed tx
			failed = !first.tx.fnSucceeded
		}
		first.checkUsage(failed || wasStopped)
		t.release = k.Release(ctx)
		if !returned && t.release != nil {
			first.locker.opts.Logger.WarnContext(ctx, "fencedlock: lock not released after a panic", "fence", first.fence, "err", t.release)
		}
	}()
	first.usage.inFunction.Store(true)
	var work context.Context
	// Context calls the Working hook. If the hook panics, the defer above still releases the lock.
	work, cancel = k.Context(ctx)
	t.work = errNotReturned
	defer func() { first.events().worked(t.work) }()
	t.work = fn(work)
	returned = true
	return t
}

// workResult holds the errors of the caller's function and of the release that followed.
type workResult struct{ work, release error }

func (t workResult) err() error {
	switch {
	case t.work == nil:
		return t.release
	case t.release == nil || errors.Is(t.work, t.release):
		return t.work
	}
	return fmt.Errorf("%w; %w", t.work, t.release)
}
