package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/footprint"
	"github.com/fenced-go/fenced/fencedlock/internal/slots"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
)

// MaxSlots limits the distinct resources of [Locker.AcquireAny] and its variants.
const MaxSlots = 1024

// AcquireAny is like [Locker.Acquire], but locks any one of resources, which are called slots. The
// lock's fence names the slot. Duplicates and order are ignored. An empty list, or more than
// [MaxSlots] names, is an [ErrInvalidArgument].
//
// Each slot is an ordinary lock. Give all callers the same list, because every name in any list can
// have a holder at the same time.
//
// AcquireAny picks a free slot at random. If all are held, it queues for each, and keeps the first
// that it gets. For a round trip or two, other Lockers may then find a second slot held.
//
// Calls of one Locker with the same slots and options share their places in the queues, and are
// served in the order of arrival. Their Stores and MaxWait may differ, but not their Label. A
// caller that waits alone needs at least about two round trips for each acquisition, so run several
// callers for more throughput.
//
// The errors differ from those of Acquire in these cases:
//
//   - If a store fails to claim, no other slot is tried.
//   - If ctx holds any of the slots, the error is an [ErrReentrant], because holders that all wait
//     for a second slot would deadlock.
//   - If ctx ends during the wait, the error also matches [ErrHeld], or [ErrUnavailable] if Redis
//     does not answer for some slot.
//   - Options.MaxOutage ends a wait only if no slot can be reached.
//
// [Hooks] see one acquire. Acquiring, Waiting and Blocked get the name that sorts first, and the
// later hooks get the slot itself. Contended is called only if all slots are held.
func (l *Locker) AcquireAny(ctx context.Context, resources []string, opts *AcquireOptions) (*Lock, error) {
	return handOut(l.acquireAny(ctx, resources, opts, waitForLock))
}

// TryAcquireAny is like [Locker.AcquireAny], but does not wait. If ctx already holds one slot, the
// call takes another. It gives up when two scans of the slots in a row find the same holders, or
// after twelve scans. The error then wraps the *[HeldError] with the shortest TTL, or is an
// [ErrUnavailable] if Redis has not answered for some slot.
func (l *Locker) TryAcquireAny(ctx context.Context, resources []string, opts *AcquireOptions) (*Lock, error) {
	return handOut(l.acquireAny(ctx, resources, opts, noWait))
}

// DoAny is like [Locker.Do], but locks any one of resources, as [Locker.AcquireAny] does.
// f.Resource tells fn which one. With N resources, at most N calls run at once, not counting paused
// holders that have lost their locks.
func (l *Locker) DoAny(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.doAny(ctx, resources, opts, waitForLock, fn)
}

// TryDoAny is like [Locker.TryDo], but acquires as [Locker.TryAcquireAny] does.
//
// If all callers set the same [AcquireOptions.KeepFor], N resources act as a rate limit: at most N
// calls start within any period of KeepFor. The TTL of the *[HeldError] tells a rejected call when
// to retry. Set AcquireOptions.TTL to KeepFor, or that time is too short while the holder still
// works.
//
// More than N calls can start in these cases:
//
//   - A holder is killed, and its TTL is shorter than KeepFor.
//   - A holder calls [HandOver] or [Lock.ReleaseNow].
//   - A slow claim delays fn, while KeepFor already counts. To compensate, add the longest time of
//     a claim to KeepFor.
func (l *Locker) TryDoAny(ctx context.Context, resources []string, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	return l.doAny(ctx, resources, opts, noWait, fn)
}

func (l *Locker) doAny(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode, fn func(ctx context.Context, f fencedstore.Fence) error) error {
	if fn == nil {
		return invalid("fn", "is nil")
	}
	k, err := l.acquireAny(ctx, resources, opts, mode)
	if err != nil {
		return notRun(ctx, err)
	}
	return k.work(ctx, fn).errOfDo(ctx, mode)
}

// acquireAny implements AcquireAny and its variants.
func (l *Locker) acquireAny(ctx context.Context, resources []string, opts *AcquireOptions, mode waitMode) (*Lock, error) {
	names := slices.Compact(slices.Sorted(slices.Values(resources)))
	switch {
	case len(names) == 0:
		return nil, invalid("resources", "is empty")
	case len(names) == 1:
		return l.acquireOne(ctx, names[0], opts, mode)
	case len(names) > MaxSlots:
		return nil, invalid("resources", fmt.Sprintf("has more than %d distinct names", MaxSlots))
	}
	if err := l.checkCall(ctx, "acquire", names...); err != nil {
		return nil, err
	}
	a, err := l.newAcquisition(ctx, names[:1], opts, mode)
	if err == nil && mode != noWait {
		err = l.checkReentry(ctx, names...)
	}
	if err != nil {
		return nil, err
	}
	a.slots = cloneNames(names) // the slots' queue may serve other callers after this call has returned
	if err := a.run(ctx); err != nil {
		return nil, err
	}
	return a.members[0].lock, nil
}

// cloneNames replaces each of at least two names by a copy. All copies share one allocation.
func cloneNames(names []string) []string {
	all := strings.Join(names, "")
	for i, name := range names {
		names[i] = all[:len(name)]
		all = all[len(name):]
	}
	return names
}

// takeAny acquires one of the call's slots. If none is free, TryAcquireAny fails, and AcquireAny
// joins a queue.
func (a *acquisition) takeAny(ctx context.Context) error {
	l := a.locker
	a.beginStep()
	// If earlier calls are already waiting for the same slots, queue behind them. Searching for a
	// free slot could overtake them.
	if a.mode != noWait && !l.opts.Unfair {
		if w := l.slots.JoinExisting(a.slotRequest(ctx)); w != nil {
			return a.takeFromQueue(ctx, w)
		}
	}
	found, states, err := l.slots.Search(ctx, seeker{a}, a.slots, a.mode != noWait)
	if errors.Is(err, slots.ErrInterrupted) {
		return a.members[0].joinErrors(contextError(ctx))
	}
	if found || err != nil {
		return err
	}
	seeker{a}.MoveTo(a.slots[0])
	if a.mode == noWait {
		a.allHeld = true
		a.members[0].reportHeld(states.FirstToExpire())
		return a.members[0].lastHeld
	}
	r := a.slotRequest(ctx)
	serve := func(ctx context.Context, slot slots.Slot[*member]) { l.serveSlot(ctx, slot, r) }
	return a.takeFromQueue(ctx, l.slots.Join(r, states, serve))
}

// slotRequest describes the call's wait for a slot, which begins now.
func (a *acquisition) slotRequest(ctx context.Context) slots.Request {
	a.setLimit(ctx, a.slots[0])
	k := a.members[0].lock
	return slots.Request{Names: a.slots, Label: k.label, Terms: k.lease.Terms(), MaxWait: a.maxWait, Limit: a.limit}
}

// seeker adapts an acquisition to [slots.Seeker].
type seeker struct{ *acquisition }

// MoveTo abandons the current slot, and makes slot the target of the next Try.
func (s seeker) MoveTo(slot string) {
	s.locker.abandon(&s.releases, s.members)
	s.members[0] = s.members[0].replacement(slot)
	s.members[0].contended = true // suppress the Contended hook until all slots are found held
}

// Try requests the current slot once. If the slot is held, it returns the holder.
func (s seeker) Try(ctx context.Context) (*slots.Held, error) {
	m := s.members[0]
	_, err := s.locker.tryAll(ctx, s.members, m.attempts == 0)
	return (*slots.Held)(m.lastHeld), err
}

// Retry runs attempt, and retries it after transient errors.
func (s seeker) Retry(ctx context.Context, attempt func(failures int) error) error {
	_, err := s.locker.retryUntilAnswered(ctx, nil, func(failures int) (*member, error) {
		if failures > 1 && s.mode != noWait && s.locker.everAnswered.Load() {
			return nil, nil // stop searching, and wait out the outage in the slots' queue
		}
		err := attempt(failures)
		return s.members[0], err
	})
	return err
}

// reportHeld records who blocks an AcquireAny call, and runs the Contended hook. It first clears
// m.contended, which suppressed the hook while the call searched for a free resource.
func (m *member) reportHeld(held *slots.Held) {
	m.contended = false
	m.setHeldError((*HeldError)(held))
}

var errKeyFromContext = &backend.ConfigError{Need: "a go-redis hook must rewrite keys in the same way for every context"}

// AcquireAny checks that no go-redis hook builds keys from context values. checkHooksEvery is how
// long a successful check stays valid.
const checkHooksEvery = time.Second

// takeFromQueue waits for a background goroutine to lock one of the resources for this call.
func (a *acquisition) takeFromQueue(ctx context.Context, w *slots.Waiter[*member]) error {
	if err := a.awaitSlot(ctx, w); err != nil {
		return err
	}
	l := a.locker
	m := a.members[0]
	// Check that the background goroutine has locked the right key. A go-redis hook may build keys
	// from values in ctx, such as a tenant prefix, and that goroutine does not have ctx.
	if l.now().Mono < time.Duration(l.checkHooksAt.Load()) {
		return nil
	}
	a.beginStep()
	_, err := l.retryUntilAnswered(ctx, nil, func(int) (*member, error) {
		ctx, cancel := l.requestContext(ctx)
		defer cancel()
		depends, err := l.backend.DependsOnContext(ctx, m.req.Keys.Lock)
		if depends {
			return m, errKeyFromContext
		}
		return m, err
	})
	if err == nil {
		l.checkHooksAt.Store(int64(l.now().Mono + checkHooksEvery))
	}
	return err
}

// awaitSlot waits until one of the requested resources has been locked for this call.
func (a *acquisition) awaitSlot(ctx context.Context, w *slots.Waiter[*member]) (err error) {
	m := a.members[0]
	defer func() { // leave the queue even if a hook panics
		if r, served := w.Leave(); served {
			err = a.adopt(r)
		}
	}()
	a.blocked = true
	if held := w.FirstToExpire(); held != nil {
		m.reportHeld(held)
	}
	if done := m.events().blocked(); done != nil {
		defer done()
	}
	began := a.locker.now().Mono
	served, overdue := w.Await(ctx, m.events().slotReplied)
	a.waits.add(m, a.locker.now().Mono-began)
	if served {
		return nil // the deferred function picks up the result
	}
	states := w.States()
	i, outage := states.Outage()
	if overdue != nil {
		m.lastHeld = (*HeldError)(overdue)
		a.allHeld = outage == nil
		return m.lastHeld
	}
	if outage != nil {
		m.lastHeld = nil
		return m.joinErrors(interruptionError(ctx), publicError("acquire", a.slots[i], outage))
	}
	if held := states.FirstToExpire(); held != nil {
		m.lastHeld = (*HeldError)(held)
		a.allHeld = true
	}
	return interruptionError(ctx)
}

// adopt gives this call the lock that serveSlot has acquired in the background. From then on, the
// lock uses the call's hooks and stores. If the wait has failed, adopt returns r.Err.
func (a *acquisition) adopt(r slots.Result[*member]) error {
	m := a.members[0]
	won := r.Lock
	if r.Err != nil {
		m.lastHeld = nil
		return r.Err
	}
	won.lock.adoptedBy.Store(new(m.lock.observer))
	won.lock.stores = m.lock.stores
	won.mode = m.mode
	won.contended = true
	won.attempts += m.attempts
	a.members[0] = won
	return nil
}

// maxYields limits how many times in a row a waiting AcquireAny moves to the back of Redis' queue.
// The moves let less busy processes get the lock: see [slots.Slot.MaxWait]. Without a limit, we
// might never reach the front, because processes with a longer MaxWait move back less often.
const maxYields = 4

// serveSlot acquires one resource in a loop, and gives each lock to the AcquireAny call that has
// waited longest. It returns when no call is waiting.
func (l *Locker) serveSlot(ctx context.Context, slot slots.Slot[*member], r slots.Request) {
	// The user's hooks may panic or call Close, so they must not run on this background goroutine.
	// Forward the events to a waiting call, which runs the hooks.
	queue := observer{context.Background(), &Hooks{
		Contended:     func(_ context.Context, held *HeldError) { slot.SetHeld((*slots.Held)(held)) },
		Answered:      func(context.Context, string) { slot.Report(nil) },
		RequestFailed: func(_ context.Context, _ string, err error) { slot.Report(err) },
	}}
	yields := 0
	for failures := 0; ctx.Err() == nil && !l.tasks.Stopped(); {
		a := &acquisition{locker: l, mode: waitForSlot}
		if yields < maxYields {
			a.maxWait = slot.MaxWait()
		}
		a.add(l.newMember(queue, slot.Name, terms{Terms: r.Terms, label: r.Label}, a.mode))
		_, err := a.takeAll(ctx)
		m := a.members[0]
		if err == nil && slot.Deliver(m, m.lock.fence.ID) {
			failures = 0
			yields = 0
			continue
		}
		if m.footprint == footprint.Queued {
			// Our entry is still in Redis' queue, so the holder's release can give us the lock at
			// any moment. Clean up as if we had it.
			m.footprint.Apply(footprint.OnMaybeGranted)
		}
		l.abandon(&a.releases, a.members)
		if m.isHeld(err) {
			yields++
		} else if err != nil {
			isOutage := errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrClosed)
			slot.Fail(err, isOutage)
			failures++
			_ = l.sleep(ctx, retry.Backoff(failures))
		}
		if ctx.Err() != nil {
			a.releases.Wait(l.opts.CommandTimeout, l.tasks.Done())
		}
	}
}

// slotsHeldError says that all slots are held. It wraps the error of one slot.
type slotsHeldError struct {
	slots int
	err   error
}

func (e *slotsHeldError) Error() string {
	text := withoutPackage(e.err.Error())
	if joined, ok := e.err.(*joinedError); ok { //nolint:errorlint // only the outermost names the call
		text = joined.reasons()
	}
	return fmt.Sprintf("fencedlock: all %d slots are held: %s", e.slots, text)
}

func (e *slotsHeldError) Unwrap() error { return e.err }
