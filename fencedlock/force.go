package fencedlock

import (
	"context"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// ErrFenceMismatch says that the fence ID given to [Locker.ForceRelease] is not the current
// holder's. For details, use errors.As with *[FenceMismatchError].
var ErrFenceMismatch = errors.New("fencedlock: another tenure")

// FenceMismatchError is an [ErrFenceMismatch].
type FenceMismatchError struct {
	// Resource is what was to be released.
	Resource string
	// Want is the fence ID that was named.
	Want int64
	// Got is the fence ID of the current lock, 0 when the resource is free.
	Got int64
	// Label is what its holder calls itself.
	Label string
}

func (e *FenceMismatchError) Error() string {
	s := fmt.Sprintf("fencedlock: %q is not held by fence %d, ", e.Resource, e.Want)
	if e.Got == 0 {
		return s + "it is free"
	}
	s += fmt.Sprintf("it is held by fence %d", e.Got)
	if e.Label != "" {
		s += fmt.Sprintf(" (%s)", e.Label)
	}
	return s
}

// Is makes errors.Is(e, ErrFenceMismatch) true.
func (e *FenceMismatchError) Is(target error) bool { return target == ErrFenceMismatch }

// ForceRelease ends the tenure with the given fence ID even if its holder is still
// at work. It is for operators, who get fenceID from [Locker.Inspect]. When it returns nil, every
// store of Options.Stores refuses that holder's writes, and the resource is free. The holder's lock
// ends with reason [Forced] at its next renewal or its release.
//
// ForceRelease takes over the lock with a higher fence, claims that fence at the stores, and
// releases the lock to the next waiter. An [ErrFenceMismatch] says that the resource is free, or
// that another tenure has begun. Other errors are those of [Locker.Acquire].
//
// Waiters of one Locker pass a lock to each other without asking Redis. Those turns count as one
// tenure here, and the current turn is ended. Further turns may begin for half a second, but the
// stores refuse them too, and they end as the old holder's lock does.
//
// If a store fails to claim, the lock is still released in Redis, but that store may go on
// accepting the old holder. When the store is back, acquire and release the resource once.
func (l *Locker) ForceRelease(ctx context.Context, resource string, fenceID int64) error {
	if fenceID <= 0 || fenceID >= backend.MaxFence-1 {
		return invalid("fenceID", fmt.Sprintf("is %d, which is no fence of a lock", fenceID))
	}
	s, err := l.newSetAcquisition(ctx, []string{resource}, nil, noWait)
	if err != nil {
		return err
	}
	defer s.releaseOnPanic()
	a := s.members[0]
	if err = a.takeOver(ctx, fenceID); err == nil {
		err = a.claim(ctx)
	}
	if a.isHeld(err) {
		_ = s.abort(ctx, a, err)
		return &FenceMismatchError{Resource: resource, Want: fenceID, Got: a.lastHeld.FenceID, Label: a.lastHeld.Label}
	}
	if err != nil {
		return s.abort(ctx, a, err)
	}
	s.finished = true
	err = a.lock.Release(ctx)
	l.opts.Logger.WarnContext(ctx, "fencedlock: released by force", "fence", a.lock.fence, "label", a.lock.label, "ended", fenceID)
	return err
}

// takeOver replaces the tenure with the given fence ID. It returns a *HeldError if there is
// another tenure, or none.
func (a *acquisition) takeOver(ctx context.Context, fenceID int64) error {
	l, resource := a.locker, a.lock.fence.Resource
	a.attempts++
	var reply backend.AcquireReply
	err := l.withRetries(ctx, "force the release of", resource, func(ctx context.Context) (err error) {
		reply, err = l.backend.Force(ctx, backend.ForceRequest{Owner: a.req.Owner, TTL: a.req.TTL, FenceID: fenceID})
		if backend.MaybeApplied(err) {
			a.unanswered++
		}
		return err
	})
	a.maybeGranted = err != nil || reply.Status == backend.Granted
	if err != nil {
		return err
	}
	// After a lost reply, Absent may mean that the earlier attempt worked and has expired.
	if reply.Status == backend.Held || reply.Status == backend.Absent && a.unanswered == 0 {
		a.lastHeld = &HeldError{Resource: resource, FenceID: reply.Current.FenceID, Label: reply.Current.Label}
		return a.lastHeld
	}
	a.req.MinFence = fenceID + 1 // the lock still has the old fence
	return a.try(ctx)
}
