package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// releaseState is how far the removal of a lock from Redis has come. It only rises.
type releaseState uint8

const (
	releaseNotStarted releaseState = iota
	releaseStarted                 // no attempt has had an effect
	releaseUncertain               // an attempt may have removed the key
	releaseRetrying                // the background retry may have removed it
	releaseDone
)

// Release ends the lock: first its contexts, then the key in Redis. It works even
// if ctx has ended, since it uses only the values of ctx, and returns after three
// tries at most: with default options, within six seconds.
//
// It returns nil when Redis confirmed the release or the lock was passed on to a waiter
// of the same Locker, and a *[LostError] when the lock had ended before: another holder
// may have had the resource in between. After an [ErrUnavailable], which says by when the
// lock expires by itself, the Locker keeps trying in the background until then, or until it
// is closed. After any error but a LostError, Release may be called again; otherwise it is
// done, and further calls return the same and send nothing. Release never ends the lock of
// a successor.
func (k *Lock) Release(ctx context.Context) error {
	if err := cmp.Or(checkContext(ctx), k.check()); err != nil {
		return err
	}
	first, err := k.release(ctx)
	if first {
		k.events().released(err)
	}
	return err
}

// release is Release without the hooks, which may call it again.
func (k *Lock) release(ctx context.Context) (first bool, err error) {
	k.releaseMu.Lock()
	defer k.releaseMu.Unlock()
	switch k.releaseState {
	case releaseDone:
		return false, k.releaseErr
	case releaseNotStarted:
		first, k.releaseState = true, releaseStarted
	case releaseStarted, releaseUncertain, releaseRetrying:
	}
	lost := k.lease.Release(ErrReleased)
	if lost != nil || k.lateAcquire != nil || !k.locker.waiters.HandOver(k.lease) {
		err = k.releaseInRedis(ctx)
		k.locker.waiters.Forget(k.lease)
	}
	if err = cmp.Or(lost, err); err == nil || errors.Is(err, ErrLost) {
		k.releaseState, k.releaseErr = releaseDone, err
	}
	return first, err
}

// releaseInRedis removes the key, and returns a *LostError if it was not this lock's.
func (k *Lock) releaseInRedis(ctx context.Context) error {
	l := k.locker
	var req backend.ReleaseRequest
	var result backend.Result[backend.Status]
	end := time.Now().Add(cleanup.ReleaseTimeout(l.backend.Timeouts()))
	for attempt := 1; ; attempt++ {
		req = k.lease.ReleaseRequest()
		result = l.backend.Release(deadline.DetachUntil(ctx, end), []backend.ReleaseRequest{req})[0]
		if backend.MaybeApplied(result.Err) {
			k.releaseState = max(k.releaseState, releaseUncertain)
		}
		pause := retry.Backoff(attempt)
		if !backend.IsTransient(result.Err) || attempt == cleanup.ReleaseAttempts || time.Until(end) <= pause {
			break
		}
		retry.Sleep(pause, nil, nil)
	}
	if k.lateAcquire != nil {
		l.orphans.Recheck(*k.lateAcquire, req.KeepFor)
	}
	err := publicError("release", k.fence.Resource, result.Err)
	if u, ok := errors.AsType[*UnavailableError](err); ok {
		u.ExpiresIn = max(k.lease.ExpiresIn(), req.KeepFor)
		if k.releaseState != releaseRetrying && !l.tasks.Stopped() {
			k.releaseState = releaseRetrying
			l.orphans.Retry(cleanup.Orphan{Resource: k.fence.Resource, Request: k.lease.ReleaseRequest()}, k.lease.ExpiresIn())
		}
	}
	if err != nil || result.Reply == backend.Released || k.releaseState >= releaseUncertain {
		return err
	}
	return k.lease.ExplainLoss(ctx, result.Reply)
}
