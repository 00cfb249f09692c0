package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedstore"
)

// Acquire waits until resource is free, takes the lock, and claims its fence at every store. ctx
// bounds only this call: the lock outlives it. opts may be nil. Waiters are served in the order of
// arrival, unless Options.Unfair is set. Waiters of one Locker share a place, and get up to eight
// turns in a row. A lock with less than half of its TTL left is renewed before Acquire returns it.
//
// If ctx ends first, the error matches ctx.Err and [fencedstore.Cause]. If the resource was held
// when Redis last answered, it also matches [ErrHeld]. Acquire sends nothing if ctx has already
// ended, and tries once if ctx is about to end.
//
// Acquire also waits while Redis is unavailable, and logs that. It returns [ErrUnavailable]
// after Options.MaxOutage, or after up to four tries if Redis has never answered an acquire
// of this Locker. If the reply to a request was lost, Acquire releases the lock that it may have
// got. If Redis does not confirm that release, the error also matches
// [fencedstore.ErrUnknownOutcome], and the resource may stay locked for one TTL.
//
// After any error the lock is nil and nothing is held. The error is an [ErrReentrant] if ctx itself
// holds resource, and an [ErrLost] if the lease ended before the stores had claimed. Other errors
// are [ErrInvalidArgument], [ErrConfig], [ErrClosed], [ErrUnexpectedReply], [ErrNotReplicated], and
// those of the stores.
func (l *Locker) Acquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquireOne(ctx, resource, opts, waitForLock)
}

// TryAcquire is Acquire without the wait: when somebody holds the resource it
// returns a *[HeldError] at once. It does not overtake: if the resource is free
// but others are waiting for it, the first of them gets it. In an outage it returns
// [ErrUnavailable] after up to four tries.
func (l *Locker) TryAcquire(ctx context.Context, resource string, opts *AcquireOptions) (*Lock, error) {
	return l.acquireOne(ctx, resource, opts, noWait)
}

// acquireOne acquires a set of one.
func (l *Locker) acquireOne(ctx context.Context, resource string, opts *AcquireOptions, mode waitMode) (*Lock, error) {
	s, err := l.newSetAcquisition(ctx, []string{resource}, opts, mode)
	if err == nil {
		err = s.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	return s.members[0].lock, nil
}

// setAcquisition is the state of one call that acquires, up to its success or clean-up. Methods
// that can fail also return the member at fault.
type setAcquisition struct {
	locker    *Locker
	mode      waitMode
	members   []*acquisition  // sorted by resource
	one       [1]*acquisition // saves a single lock an allocation
	slots     []string        // of AcquireAny, sorted: the only member takes one of them
	allHeld   bool            // AcquireAny gives up because no slot is free
	releases  cleanup.Receipt // of what was given back
	stepBegan time.Duration   // when it last began to ask Redis, or to claim
	blocked   bool            // it waits for a holder
	finished  bool            // the caller has the locks, or abort has run
}

// newSetAcquisition checks the arguments, and takes no lock. resources are sorted and distinct.
func (l *Locker) newSetAcquisition(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*setAcquisition, error) {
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
	s := &setAcquisition{locker: l, mode: mode}
	s.members = slices.Grow(s.one[:0], len(resources))
	for _, resource := range resources {
		s.members = append(s.members, l.newAcquisition(ctx, resource, t, mode))
	}
	return s, nil
}

// run acquires all locks or none, and reports that to the hooks.
func (s *setAcquisition) run(ctx context.Context) error {
	for _, a := range s.members {
		a.lock.events().acquiring()
	}
	defer s.releaseOnPanic()
	began := s.locker.now().Mono
	if failed, err := s.acquire(ctx); err != nil {
		if ctx.Err() != nil {
			failed.lock.events().interrupted(s.pending())
		}
		if err = s.abort(ctx, failed, err); s.allHeld && errors.Is(err, ErrHeld) {
			err = &slotsHeldError{s.slots, err}
		}
		failed.lock.events().acquireFailed(err)
		return err
	}
	waited := s.locker.now().Mono - began
	for _, a := range s.members {
		a.lock.events().acquired(Acquisition{Waited: waited, Attempts: a.attempts})
	}
	s.finished = true
	return nil
}

func (s *setAcquisition) beginStep() { s.stepBegan, s.blocked = s.locker.now().Mono, false }

// pending is how long the servers have had for the current step.
func (s *setAcquisition) pending() time.Duration {
	if s.blocked {
		return 0
	}
	return s.locker.now().Mono - s.stepBegan
}

func (s *setAcquisition) acquire(ctx context.Context) (*acquisition, error) {
	for i, a := range s.members {
		if done := a.lock.events().waiting(s.mode, i, len(s.members)); done != nil {
			defer done()
		}
	}
	take := s.take
	if s.members[0].req.From != nil {
		take = s.takeTicket
	}
	if failed, err := take(ctx); err != nil {
		return failed, err
	}
	s.beginStep()
	leases := leasesOf(s.members)
	s.locker.leases.Begin(leases...)
	if failed, err := s.claim(ctx); err != nil {
		return failed, err
	}
	if failed, err := s.topUp(ctx); err != nil {
		return failed, err
	}
	i, err := s.locker.leases.Hold(leases...)
	return s.members[i], err
}

// topUp renews the leases that slow replies or claims have shortened.
func (s *setAcquisition) topUp(ctx context.Context) (*acquisition, error) {
	return s.renew(ctx, filter(s.members, func(a *acquisition) bool { return a.lock.lease.IsShort() }))
}

// renew retries until each lease is renewed or has ended. The end of a lease is no error here.
func (s *setAcquisition) renew(ctx context.Context, members []*acquisition) (*acquisition, error) {
	for batch := range slices.Chunk(members, backend.MaxBatch) {
		for attempt := 1; ; attempt++ {
			if ctx.Err() != nil {
				return batch[0], batch[0].join(contextError(ctx))
			}
			var again []*acquisition
			var outage error
			for i, failure := range s.locker.leases.Renew(ctx, leasesOf(batch)...) {
				switch err := batch[i].lock.renewError(ctx, failure); {
				case err == nil, errors.Is(err, ErrLost):
				case errors.Is(err, ErrUnavailable):
					again, outage = append(again, batch[i]), err
				default:
					return batch[i], err
				}
			}
			if batch = again; len(batch) == 0 {
				break
			}
			if stopped := s.locker.sleep(ctx, retry.Backoff(attempt)); stopped != nil {
				last := batch[len(batch)-1]
				return last, last.join(stopped, outage)
			}
		}
	}
	return nil, nil
}

// abort gives back whatever the call may have taken, and returns the caller's error.
func (s *setAcquisition) abort(ctx context.Context, failed *acquisition, err error) error {
	s.finished = true
	errs, patience := []error{err}, cleanup.Grace
	switch held, ended := failed.isHeld(err), ctx.Err() != nil; {
	case !ended && (held || errors.Is(err, ErrTicketGone)):
		patience = s.locker.opts.CommandTimeout // Redis has just answered
	case ended && !held:
		if !matchesContext(ctx, err) {
			errs = []error{contextError(ctx), err}
		}
		if failed.lastHeld != nil {
			errs = append(errs, failed.lastHeld)
		}
	}
	s.abandon(s.members)
	if left := s.releases.Wait(patience, nil); left != nil {
		subject := "it"
		if left.Resource != failed.lock.fence.Resource {
			subject = fmt.Sprintf("%q", left.Resource)
		}
		errs = append(errs, fmt.Errorf("%s may be locked for %v now: %w", subject, left.Request.TTL, fencedstore.ErrUnknownOutcome))
	}
	if len(errs) == 1 {
		return err
	}
	return failed.join(errs...)
}

// abandon has Redis drop whatever it may have of members. It does not wait.
func (s *setAcquisition) abandon(members []*acquisition) {
	var locked []cleanup.Orphan
	for _, a := range members {
		if a.abandon() {
			locked = append(locked, a.orphan())
		}
	}
	s.locker.orphans.Submit(&s.releases, locked...)
	for _, a := range members {
		if a.granted {
			s.locker.waiters.Forget(a.lock.lease)
		}
	}
}

// releaseOnPanic is deferred. If a hook or a store panics or ends the goroutine, the caller
// has no lock to release.
func (s *setAcquisition) releaseOnPanic() {
	if s.finished {
		return
	}
	for _, a := range s.members {
		a.maybeGranted = a.maybeGranted || a.attempts > 0 || a.lock.lease.State() != lease.Pending
	}
	_ = s.abort(context.Background(), s.members[0], nil)
	for _, a := range s.members {
		s.locker.waiters.Forget(a.lock.lease)
		a.lock.events().released(nil)
	}
}

func leasesOf(members []*acquisition) []*lease.Lease {
	leases := make([]*lease.Lease, len(members))
	for i, a := range members {
		leases[i] = a.lock.lease
	}
	return leases
}

// filter returns the members for which keep is true. It does not allocate if those are all.
func filter(members []*acquisition, keep func(*acquisition) bool) []*acquisition {
	first := slices.IndexFunc(members, func(a *acquisition) bool { return !keep(a) })
	if first < 0 {
		return members
	}
	kept := slices.Clip(members[:first])
	for _, a := range members[first+1:] {
		if keep(a) {
			kept = append(kept, a)
		}
	}
	return kept
}
