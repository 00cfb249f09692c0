package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/internal/retry"
)

// releaseState tracks the progress of removing a lock from Redis. It never goes back to an earlier
// state.
type releaseState uint8

const (
	releaseNotStarted releaseState = iota
	releaseStarted                 // no attempt has had an effect
	releaseUncertain               // an attempt may have removed the key
	releaseRetrying                // a background retry has started, and may have removed the key
	releaseDone
)

// Release ends the lock's contexts, and then frees the lock in Redis. It never ends a successor's
// lock. It works even if ctx has ended, and tries at most three times, which takes up to six
// seconds with default options. It returns:
//
//   - nil if Redis confirmed the release, or if the lock passed to a waiter of the same Locker.
//   - a *[LostError] if the lock had already ended.
//   - [ErrUnavailable] in an outage. The Locker keeps trying in the background until the lease
//     would end, or until Close.
//
// A Cluster or Ring client, or a go-redis hook that retries, can send a release twice if the first
// reply is lost. Release then returns ErrLost for a lock that was held throughout, and so does a Do
// without stores.
//
// After nil or a LostError, another call returns the same result and sends nothing. After any other
// error, it retries.
func (k *Lock) Release(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), k.check()); err != nil {
		return err
	}
	return k.locker.release(ctx, k)[0].err
}

// ReleaseNow is like [Lock.Release], but ignores [AcquireOptions.KeepFor], unless Release has
// already applied it.
func (k *Lock) ReleaseNow(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), k.check()); err != nil {
		return err
	}
	k.lease.DropKeep()
	return k.locker.release(ctx, k)[0].err
}

// lockRelease is the state of one lock during a call of Release.
type lockRelease struct {
	lock      *Lock
	first     bool  // this is the first call of Release for the lock
	lost      error // non-nil if the lock was known to be lost before the release
	req       backend.ReleaseRequest
	reply     backend.Result[backend.Status]
	foundLoss bool  // we thought that we held the lock, but Redis replied that it was gone
	err       error // the error to return to the caller
}

// release releases locks in batches. It calls the hooks after releaseMu is unlocked, because a hook
// may call Release again.
func (l *Locker) release(ctx context.Context, locks ...*Lock) []lockRelease {
	if parent := locks[0].usage.parent.Load(); parent != nil {
		locks[0].checkOverload(*parent)
	}
	all := make([]lockRelease, len(locks))
	for i, k := range locks {
		all[i].lock = k
	}
	l.releaseOnce(ctx, all)
	for i := range all {
		if r := &all[i]; r.first {
			r.lock.events().released(r.err)
		}
	}
	wasLost := slices.ContainsFunc(all, func(r lockRelease) bool { return errors.Is(r.err, ErrLost) })
	locks[0].checkUsageAtRelease(wasLost)
	return all
}

// releaseMutex lets a second release wait for the first. Under testing/synctest, a wait for a
// sync.Mutex would stop the clock, on which the first release may be waiting.
type releaseMutex struct {
	mu     sync.Mutex
	isHeld bool
	freed  *sync.Cond // made by the first waiter, to save each lock an allocation
}

func (m *releaseMutex) lock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.isHeld {
		if m.freed == nil {
			m.freed = sync.NewCond(&m.mu)
		}
		m.freed.Wait()
	}
	m.isHeld = true
}

func (m *releaseMutex) unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isHeld = false
	if m.freed != nil {
		m.freed.Signal()
	}
}

// releaseOnce releases the locks whose release is not done yet. The first lock's mutex guards the
// whole set.
func (l *Locker) releaseOnce(ctx context.Context, all []lockRelease) {
	all[0].lock.releaseMu.lock()
	defer all[0].lock.releaseMu.unlock()
	var inRedis []*lockRelease
	for i := range all {
		r := &all[i]
		k := r.lock
		if k.releaseState == releaseDone {
			r.err = k.releaseErr
			continue
		}
		if k.releaseState == releaseNotStarted {
			r.first = true
			k.releaseState = releaseStarted
		}
		r.lost = k.lease.Release(ErrReleased)
		if r.lost == nil && k.lateAcquire == nil && l.waiters.PassOn(k.lease) {
			k.releaseState = releaseDone
		} else {
			inRedis = append(inRedis, r)
		}
	}
	if len(inRedis) == 1 {
		_ = l.releaseBatch(ctx, inRedis)
	} else {
		key := func(r *lockRelease) string { return r.lock.lease.Key() }
		backend.ForEachBatch(l.backend, inRedis, key, func(batch []*lockRelease) error { return l.releaseBatch(ctx, batch) }, skipReleases)
	}
	for _, r := range inRedis {
		r.finish()
	}
}

// releaseBatch sends the releases, and stores each reply in batch. It returns an error only if
// Redis stays unavailable.
func (l *Locker) releaseBatch(ctx context.Context, batch []*lockRelease) error {
	outage := l.sendReleases(ctx, batch)
	l.detectLosses(ctx, batch)
	return outage
}

func skipReleases(batch []*lockRelease, outage error) {
	for _, r := range batch {
		r.req = r.lock.lease.ReleaseRequest()
		r.reply.Err = outage
	}
}

func (l *Locker) sendReleases(ctx context.Context, batch []*lockRelease) (outage error) {
	end := time.Now().Add(cleanup.ReleaseTimeout(l.backend.Timeouts()))
	for attempt := 1; ; attempt++ {
		reqs := make([]backend.ReleaseRequest, len(batch))
		for i, r := range batch {
			r.req = r.lock.lease.ReleaseRequest()
			reqs[i] = r.req
		}
		var again []*lockRelease
		for i, reply := range l.requestReleases(ctx, reqs, end, attempt == 1) {
			r := batch[i]
			r.reply = reply
			if backend.MaybeApplied(reply.Err) {
				r.lock.releaseState = max(r.lock.releaseState, releaseUncertain)
			}
			if backend.IsTransient(reply.Err) {
				again = append(again, r)
			}
		}
		batch = again
		if len(batch) == 0 {
			return nil
		}
		pause := retry.Backoff(attempt)
		if attempt == cleanup.ReleaseAttempts || time.Until(end) <= pause {
			return batch[0].reply.Err
		}
		retry.Sleep(pause, nil, nil)
	}
}

// requestReleases sends reqs once, and waits at most until end. It uses only the values of ctx.
func (l *Locker) requestReleases(ctx context.Context, reqs []backend.ReleaseRequest, end time.Time, first bool) []backend.Result[backend.Status] {
	if first && l.backend.Capabilities().TimesOutRequests { // the backend's timeout is no later than end
		return l.backend.Release(context.WithoutCancel(ctx), reqs)
	}
	ctx, cancel := deadline.DetachUntil(ctx, end)
	defer cancel()
	return l.backend.Release(ctx, reqs)
}

// detectLosses sets foundLoss for locks that were already gone when we released them, and asks
// Redis whether they were released by force.
func (l *Locker) detectLosses(ctx context.Context, batch []*lockRelease) {
	var missing []*lockRelease
	var refs []backend.LockRef
	for _, r := range batch {
		gone := r.reply.Err == nil && r.reply.Reply != backend.Released
		// A lease that ran out during the release itself is no loss, because the work was already
		// done.
		r.foundLoss = gone && r.lost == nil && r.lock.releaseState < releaseUncertain && !r.lock.lease.RanOut()
		if r.foundLoss {
			missing = append(missing, r)
			refs = append(refs, r.req.LockRef)
		}
	}
	if len(missing) == 0 {
		return
	}
	ctx, cancel := deadline.Detach(ctx, l.backend.Timeouts().Request())
	defer cancel()
	for i, result := range l.backend.WasForced(ctx, refs) {
		if result.Reply == backend.Forced {
			missing[i].reply = result
		}
	}
}

// finish sets r.err from Redis' reply, and schedules a background retry if Redis was unavailable.
func (r *lockRelease) finish() {
	k := r.lock
	l := k.locker
	if k.lateAcquire != nil {
		l.orphans.Recheck(*k.lateAcquire, r.req.KeepFor)
	}
	err := publicError("release", k.fence.Resource, r.reply.Err)
	if r.foundLoss {
		err = k.lease.LossError(r.reply.Reply)
	}
	if u, ok := errors.AsType[*UnavailableError](err); ok {
		u.ExpiresIn = max(k.lease.ExpiresIn(), r.req.KeepFor)
		if k.releaseState != releaseRetrying && !l.tasks.Stopped() {
			k.releaseState = releaseRetrying
			l.orphans.Retry(cleanup.Orphan{Resource: k.fence.Resource, Request: k.lease.ReleaseRequest()}, k.lease.ExpiresIn())
		}
	}
	l.waiters.Forget(k.lease)
	r.err = cmp.Or(r.lost, err)
	if r.err == nil || errors.Is(r.err, ErrLost) {
		k.releaseState = releaseDone
		k.releaseErr = r.err
	}
}

// undoLateAcquire schedules a release after each pipeline that may still send the lock's acquire,
// which would lock the name again. It acts only if Close or MaxHold frees the lock, because the
// holder then need not call Release, which schedules those releases in all other cases.
func (k *Lock) undoLateAcquire(why Reason) {
	freed := why == Closed || (why == HeldTooLong && k.lease.Terms().FreeAtMaxHold)
	if freed && k.lateAcquire != nil {
		k.locker.orphans.RepeatAfterPipelines(*k.lateAcquire, k.locker.now().Mono+k.lease.ReleaseRequest().KeepFor)
	}
}
