package fencedlock

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
)

// MaxSlots is the most distinct resources that one call can choose from.
const MaxSlots = 1024

// AcquireAny is [Locker.Acquire] for whichever of several resources, the slots, is free. The
// Resource of the lock's fence says which. Duplicates and order are ignored. An empty list, a
// bad name and more than [MaxSlots] are an [ErrInvalidArgument] before anything is sent.
//
// It picks a free slot at random. If all are held, it queues for each, keeps the first that it
// gets, and leaves the other queues in the background. Calls of one Locker with the same slots
// and options share those places, and are served in the order of arrival.
//
// Each slot is an ordinary lock, and opts apply to the one that is kept. Only that one is claimed
// at the stores; if a claim fails, the call fails. If ctx holds any of the slots, the error is an
// [ErrReentrant], because holders that all wait for a second slot would deadlock.
//
// Hooks see one acquire. Acquiring, Waiting and Blocked get the name that sorts first.
func (l *Locker) AcquireAny(ctx context.Context, resources []string, opts *AcquireOptions) (*Lock, error) {
	return l.acquireAny(ctx, resources, opts, waitForLock)
}

// TryAcquireAny is AcquireAny without the wait. If all slots are held, the error wraps the
// *[HeldError] of the one with the least TTL. If no slot is free but Redis has not answered for
// some, it returns [ErrUnavailable].
func (l *Locker) TryAcquireAny(ctx context.Context, resources []string, opts *AcquireOptions) (*Lock, error) {
	return l.acquireAny(ctx, resources, opts, noWait)
}

// DoAny is [Locker.Do] for one of several resources, which it acquires as [Locker.AcquireAny]
// does. So at most as many calls run at once as there are resources, not counting holders that
// were paused and have lost their lock. The Resource of f is the slot that fn has.
func (l *Locker) DoAny(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.runAny(ctx, resources, opts, waitForLock, fn)
}

// TryDoAny is DoAny without the wait: if no slot is free, it fails as [Locker.TryAcquireAny]
// does, and fn is not called.
func (l *Locker) TryDoAny(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.runAny(ctx, resources, opts, noWait, fn)
}

func (l *Locker) runAny(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	k, err := l.acquireAny(ctx, resources, opts, mode)
	if err != nil {
		return err
	}
	t := l.workUnder(ctx, k, k, func(ctx context.Context) error { return fn(ctx, k.fence) })
	return t.err()
}

// acquireAny acquires a set of one, whose member moves between the slots.
func (l *Locker) acquireAny(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*Lock, error) {
	slots := slices.Compact(slices.Sorted(slices.Values(resources)))
	switch {
	case len(slots) == 0:
		return nil, invalid("resources", "is empty")
	case len(slots) == 1:
		return l.acquireOne(ctx, slots[0], opts, mode)
	case len(slots) > MaxSlots:
		return nil, invalid("resources", fmt.Sprintf("has more than %d distinct names", MaxSlots))
	}
	if err := l.checkCall(ctx, "acquire", slots...); err != nil {
		return nil, err
	}
	s, err := l.newSetAcquisition(ctx, slots[:1], opts, mode)
	if err == nil && mode != noWait {
		err = l.checkReentry(ctx, slots[1:]...)
	}
	if err == nil {
		s.slots = slots
		err = s.run(ctx)
	}
	if err != nil {
		return nil, err
	}
	return s.members[0].lock, nil
}

// takeAny gets one slot from Redis. It looks for a free one, unless earlier calls are waiting.
func (s *setAcquisition) takeAny(ctx context.Context) error {
	l, a := s.locker, s.members[0]
	s.beginStep()
	if s.mode != noWait && !l.opts.Unfair {
		if w := l.slots.joinExisting(s); w != nil {
			return s.awaitSlot(ctx, w)
		}
	}
	search := newSlotSearch(s)
	found, err := search.run(ctx)
	if !found && err == nil && s.mode == noWait {
		found, err = search.confirm(ctx)
	}
	if found || err != nil {
		return err
	}
	s.moveTo(s.slots[0])
	if s.mode == noWait {
		s.allHeld = true
		a.reportHeld(search.states.soonest())
		return a.lastHeld
	}
	return s.awaitSlot(ctx, l.slots.join(s, search.states))
}

// moveTo gives back what the member may have, and points it at another slot.
func (s *setAcquisition) moveTo(slot string) {
	a := s.members[0]
	s.abandon(s.members)
	next := s.locker.newAcquisition(a.lock.parent, slot, a.terms(), a.mode)
	next.attempts, next.contended = a.attempts, true // one held slot is not for the Contended hook
	*a = *next
}

// reportHeld calls the Contended hook, once all slots are known to be held.
func (a *acquisition) reportHeld(held *HeldError) {
	a.contended = false
	a.setHeldError(held)
}

func (a *acquisition) terms() terms { return terms{a.lock.lease.Terms(), a.lock.label, a.lock.stores} }

// slotsHeldError adds to the error about one slot that the others are held too.
type slotsHeldError struct {
	slots []string
	err   error
}

func (e *slotsHeldError) Error() string {
	text := strings.TrimPrefix(e.err.Error(), prefix("acquire", e.slots[0]))
	return fmt.Sprintf("fencedlock: all %d slots are held: %s", len(e.slots), strings.TrimPrefix(text, "fencedlock: "))
}

func (e *slotsHeldError) Unwrap() error { return e.err }

// slotState is why a slot cannot be had, as far as that is known.
type slotState struct {
	held   *HeldError
	outage error
}

// slotStates are in the order of the slots.
type slotStates []slotState

// soonest returns the held slot with the least TTL, or nil.
func (states slotStates) soonest() (first *HeldError) {
	for _, s := range states {
		if s.held != nil && (first == nil || uint64(s.held.TTL) < uint64(first.TTL)) { //nolint:gosec // a negative TTL never ends
			first = s.held
		}
	}
	return first
}

// outage returns the failure of a slot that Redis does not answer for, or nil.
func (states slotStates) outage() error {
	for _, s := range states {
		if s.outage != nil {
			return s.outage
		}
	}
	return nil
}

func heldBy(resource string, by backend.LockInfo) *HeldError {
	return &HeldError{Resource: resource, Label: by.Label, TTL: by.TTL, FenceID: by.FenceID, Kept: by.Kept}
}
