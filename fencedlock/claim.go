package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockerr"
	"github.com/fenced-go/fenced/internal/panics"
	"github.com/fenced-go/fenced/internal/phrase"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/shorten"
)

const (
	// maxFenceReplacements limits how many times an acquire takes a higher fence after a store has
	// refused its claim. Once is enough, unless another holder is raising the mark too.
	maxFenceReplacements = 3
	// maxClaimAttempts limits the attempts of a claim that keeps failing with an unknown outcome.
	maxClaimAttempts = 3
	// maxConcurrentClaims limits how many locks of one AcquireMany are claimed in parallel.
	// Parallel claims can share a store's round trips and commits.
	maxConcurrentClaims = 128
)

// errUnclaimed is the result of a claim whose goroutine has exited through runtime.Goexit.
var errUnclaimed = errors.New("it has not returned")

func (a *acquisition) claim(ctx context.Context) (*member, error) {
	if a.tx != nil {
		if claimed, err := a.tx.claimAndBegin(ctx, a); claimed || err != nil {
			return a.members[0], err
		}
	}
	if len(a.members) > 1 && len(a.members[0].lock.stores) > 0 {
		return a.claimConcurrently(ctx)
	}
	for _, m := range a.members {
		if err := m.claim(ctx, a); err != nil {
			return m, err
		}
	}
	return nil, nil
}

// claimConcurrently claims the members' fences in parallel, so that a store can commit the claims
// together. The first failed claim or lost lock cancels the other claims. A panic continues on the
// caller's goroutine.
func (a *acquisition) claimConcurrently(ctx context.Context) (failed *member, err error) {
	claims, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, m := range a.members {
		defer m.lock.lease.RemoveCancel(m.lock.lease.AddCancel(cancel))
	}
	var mu sync.Mutex
	relay := panics.Relay{Logger: a.locker.opts.mistakeLogger()}
	forEachConcurrently(a.members, func(m *member) {
		defer relay.Catch()
		result := errUnclaimed
		defer func() {
			mu.Lock()
			defer mu.Unlock()
			if result != nil && err == nil {
				failed = m
				err = result
				cancel(nil)
			}
		}()
		if claims.Err() != nil {
			result = m.joinErrors(contextError(claims))
			return
		}
		result = m.claim(claims, a)
	})
	relay.Raise()
	cause := context.Cause(claims)
	if err != nil && ctx.Err() == nil && errors.Is(cause, ErrLost) && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		err = cause // report the loss, not the cancellation that the loss caused
	}
	return failed, err
}

// forEachConcurrently calls fn for every member of a set, and waits for all calls.
func forEachConcurrently[T any](members []T, fn func(T)) {
	var wg sync.WaitGroup
	for first := range min(len(members), maxConcurrentClaims) {
		wg.Go(func() {
			for i := first; i < len(members); i += maxConcurrentClaims {
				fn(members[i])
			}
		})
	}
	wg.Wait()
}

// claim makes the lock's fence the mark of every store. If a store already knows a newer fence, for
// example after Redis has lost data, we take a higher fence and start over. Losing the lock
// meanwhile is an error.
func (m *member) claim(ctx context.Context, a *acquisition) error {
	var err error
	for round := 0; len(m.lock.stores) > 0 && err == nil; round++ {
		var mark int64
		mark, err = m.claimAll(ctx, a)
		if mark == 0 || round == maxFenceReplacements {
			break
		}
		err = m.refence(ctx, mark)
	}
	switch lost := m.lock.Err(); {
	case lost == nil || errors.Is(err, lost):
		return err
	case err == nil:
		return lost
	case ctx.Err() == nil && errors.Is(err, context.Canceled) && !errors.Is(err, fencedstore.ErrUnknownOutcome):
		return lost // report the loss, not the cancellation that the loss caused
	default:
		return m.joinErrors(lost, err)
	}
}

// claimAll claims the fence at all stores in parallel. If stores refuse the fence, it returns the
// highest of their marks with the error. mark is 0 if any store fails for another reason.
func (m *member) claimAll(ctx context.Context, a *acquisition) (mark int64, err error) {
	k := m.lock
	ctx, cancel := k.bind(ctx)
	defer cancel()
	ctx, stop := context.WithTimeoutCause(ctx, k.locker.opts.ClaimTimeout, lockerr.ErrLateClaim)
	defer stop()
	stopWatching := a.watchClaim(ctx)
	defer stopWatching()
	for i, e := range claimEach(ctx, k) {
		if e == nil {
			continue
		}
		if context.Cause(ctx) == lockerr.ErrLateClaim && !errors.Is(e, lockerr.ErrLateClaim) { //nolint:errorlint // it is that very error
			e = fmt.Errorf("%w: %w", lockerr.ErrLateClaim, e)
		}
		newest := markOf(e)
		if err == nil || newest == 0 {
			err = fmt.Errorf("fencedlock: acquire %q: "+phrase.Store+": %w", shorten.Text(k.fence.Resource), i, k.stores[i], e)
		}
		if newest == 0 {
			return 0, err
		}
		k.events().refused(i, e)
		mark = max(mark, newest)
	}
	return mark, err
}

// claimEach claims k's fence at its stores in parallel, and returns each store's error, if any. A
// store's panic is re-raised on the caller's goroutine.
//
// In DoTx, the transaction's store comes before the others, which are skipped if it fails. Another
// store on the same database could otherwise claim first, and keep the secret Holder out.
func claimEach(ctx context.Context, k *Lock) []error {
	if len(k.stores) == 1 { // the usual case needs no goroutines, and saves an allocation
		return []error{claimOne(ctx, k, 0)}
	}
	errs := make([]error, len(k.stores))
	inline := 0 // the index of the store that this goroutine claims at
	if k.tx != nil {
		inline = slices.Index(k.stores, k.tx.store)
		errs[inline] = claimOne(ctx, k, inline)
		if errs[inline] != nil {
			return errs
		}
	}
	var others struct { // grouped to save an allocation
		sync.WaitGroup
		panics.Relay
	}
	others.Logger = k.locker.opts.mistakeLogger()
	for i := range k.stores {
		if i == inline {
			continue
		}
		errs[i] = errUnclaimed
		others.Go(func() {
			defer others.Catch()
			errs[i] = claimOne(ctx, k, i)
		})
	}
	if k.tx == nil {
		errs[inline] = claimOne(ctx, k, inline)
	}
	others.Wait()
	others.Raise()
	return errs
}

// claimOne claims the fence of k at k's store with index i.
func claimOne(ctx context.Context, k *Lock, i int) error {
	if k.tx != nil {
		return k.tx.claimAt(ctx, k, i)
	}
	return claimFence(ctx, k, i, k.fence)
}

// claimFence claims f at k's store with index i, and repeats a claim whose outcome is unknown.
func claimFence(ctx context.Context, k *Lock, i int, f fencedstore.Fence) error {
	began := k.locker.now().Mono
	for try := 1; ; try++ {
		err := k.stores[i].Claim(ctx, f)
		if err == nil && ctx.Err() != nil && errors.Is(k.Err(), errStuckClaim) {
			return k.Err()
		}
		if err == nil {
			k.events().claimed(i, k.locker.now().Mono-began)
			return nil
		}
		if !errors.Is(err, fencedstore.ErrUnknownOutcome) || try == maxClaimAttempts {
			return err
		}
		if err2 := k.locker.sleep(ctx, retry.Backoff(try)); err2 != nil {
			return errors.Join(err, err2)
		}
	}
}

// markOf returns the store's mark if err says that a store refused a fence, and 0 otherwise.
func markOf(err error) int64 {
	var stale *fencedstore.StaleError
	var reused *fencedstore.FenceReusedError
	switch {
	case errors.As(err, &stale):
		return stale.Newest
	case errors.As(err, &reused):
		return reused.Fence.ID
	}
	return 0
}

// refence replaces the lock's fence with a new fence above mark, without releasing the lock.
func (m *member) refence(ctx context.Context, mark int64) error {
	k := m.lock
	if err := k.Err(); err != nil {
		return err
	}
	if mark >= backend.MaxFence-1 {
		return publicError("acquire", k.fence.Resource, backend.ErrFenceOverflow)
	}
	k.lease.BeginRefence()
	m.req.MinFence = mark + 1
	err := m.try(ctx)
	if m.isHeld(err) {
		return k.lease.Lose(lease.Taken)
	}
	if err == nil {
		k.events().healed(mark)
	}
	return err
}
