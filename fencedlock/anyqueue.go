package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// maxPendingHooks is how many hook calls a waiter can be behind before further ones are dropped.
const maxPendingHooks = 16

// slotQueues are the calls of a Locker that wait for a slot. The zero value is ready for use.
type slotQueues struct {
	mu     sync.Mutex // never held during a call into another part of the Locker
	queues map[slotKey]*slotQueue
	ending []*slotQueue // without waiters, but perhaps with slots to give back
}

// slotKey is equal for calls that can use each other's locks.
type slotKey struct {
	slots, label string
	terms        lease.Terms
}

func (s *setAcquisition) slotKey() slotKey {
	t := s.members[0].terms()
	return slotKey{fmt.Sprintf("%q", s.slots), t.label, t.Terms}
}

// slotQueue is the calls with one key, in the order of arrival. While there are any, one
// goroutine for each slot waits as Acquire does, and gives its lock to the first call. So the
// cost of serving a call does not grow with the number of slots.
type slotQueue struct {
	locker *Locker
	key    slotKey
	slots  []string
	stop   context.CancelFunc // ends the goroutines
	done   chan struct{}      // closed when they have ended

	// Guarded by the mutex of slotQueues.
	waiters []*slotWaiter
	states  slotStates
	serving int // goroutines
}

// slotWaiter is one call in a slotQueue.
type slotWaiter struct {
	queue  *slotQueue
	result chan slotResult // sent to when another goroutine removes it from the queue
	hooks  chan func(context.Context, *Hooks)
}

// slotResult is a granted lock, or the error that ends the wait.
type slotResult struct {
	won   *acquisition
	watch *slotWatch
	err   error
}

// joinExisting returns nil if no call like s is waiting.
func (qs *slotQueues) joinExisting(s *setAcquisition) *slotWaiter {
	key := s.slotKey()
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if q := qs.queues[key]; q != nil {
		return q.add()
	}
	return nil
}

// join appends a waiter for s. A new queue begins with states.
func (qs *slotQueues) join(s *setAcquisition, states slotStates) *slotWaiter {
	key := s.slotKey()
	qs.mu.Lock()
	if q := qs.queues[key]; q != nil {
		defer qs.mu.Unlock()
		return q.add()
	}
	ctx, stop := context.WithCancel(context.Background())
	q := &slotQueue{locker: s.locker, key: key, slots: s.slots, stop: stop, done: make(chan struct{}), states: states, serving: len(s.slots)}
	if qs.queues == nil {
		qs.queues = map[slotKey]*slotQueue{}
	}
	qs.queues[key] = q
	w := q.add()
	qs.mu.Unlock()
	for slot := range q.slots {
		s.locker.tasks.Go(func() { q.serve(finishRequests{ctx}, slot) })
	}
	return w
}

// add expects the mutex to be held.
func (q *slotQueue) add() *slotWaiter {
	w := &slotWaiter{queue: q, result: make(chan slotResult, 1), hooks: make(chan func(context.Context, *Hooks), maxPendingHooks)}
	q.waiters = append(q.waiters, w)
	return w
}

// remove ends the queue with its last waiter. The mutex is held.
func (q *slotQueue) remove(i int) {
	if q.waiters = slices.Delete(q.waiters, i, i+1); len(q.waiters) == 0 {
		delete(q.locker.slots.queues, q.key)
		q.locker.slots.ending = append(q.locker.slots.ending, q)
		q.stop()
	}
}

// awaitEnding waits until the queues that have ended have given back any of slots, or for limit.
func (qs *slotQueues) awaitEnding(ctx context.Context, slots []string, limit time.Duration) {
	qs.mu.Lock()
	ending := slices.Clone(qs.ending)
	qs.mu.Unlock()
	end := time.Now().Add(limit)
	for _, q := range ending {
		if slices.ContainsFunc(q.slots, func(slot string) bool { _, ok := slices.BinarySearch(slots, slot); return ok }) {
			retry.Sleep(time.Until(end), q.done, ctx.Done())
		}
	}
}

func (q *slotQueue) locked(f func()) {
	q.locker.slots.mu.Lock()
	defer q.locker.slots.mu.Unlock()
	f()
}

// serve acquires one slot again and again, until no call is waiting.
func (q *slotQueue) serve(ctx context.Context, slot int) {
	l := q.locker
	defer q.locked(func() {
		if q.serving--; q.serving == 0 {
			l.slots.ending = slices.DeleteFunc(l.slots.ending, func(other *slotQueue) bool { return other == q })
			close(q.done)
		}
	})
	for failures := 0; ctx.Err() == nil && !l.tasks.Stopped(); {
		watch := q.newWatch(slot)
		a := l.newAcquisition(watch, q.slots[slot], terms{Terms: q.key.terms, label: q.key.label}, waitForLock)
		s := &setAcquisition{locker: l, mode: waitForLock, members: []*acquisition{a}}
		_, err := s.take(ctx)
		if err == nil && q.deliver(slot, slotResult{won: a, watch: watch}) {
			failures = 0
			continue
		}
		a.maybeGranted = a.maybeGranted || a.req.Entry != nil // a release grants the lock to an entry
		if s.abandon(s.members); err != nil {
			q.fail(slot, err)
			failures++
			_ = l.sleep(ctx, retry.Backoff(failures))
		}
		if ctx.Err() != nil {
			s.releases.Wait(l.opts.CommandTimeout, l.tasks.Done())
		}
	}
}

// deliver gives a lock to the first waiter, or returns false if there is none.
func (q *slotQueue) deliver(slot int, r slotResult) (ok bool) {
	held := &HeldError{Resource: q.slots[slot], Label: q.key.label, TTL: q.key.terms.TTL, FenceID: r.won.lock.fence.ID}
	q.locked(func() {
		if ok = len(q.waiters) > 0; ok {
			q.states[slot] = slotState{held: held}
			q.waiters[0].result <- r
			q.remove(0)
		}
	})
	return ok
}

// fail ends all waits with err, unless that is an outage which spares another slot.
func (q *slotQueue) fail(slot int, err error) {
	states := q.currentStates() // another queue may be the one that sends the requests
	q.locked(func() {
		if errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrClosed) {
			q.states[slot].outage = err
			for i, s := range states {
				if s.outage == nil && q.states[i].outage == nil {
					return
				}
			}
		}
		for i, w := range slices.Backward(q.waiters) {
			w.result <- slotResult{err: err}
			q.remove(i)
		}
	})
}

// currentStates adds what the local queues of the slots know, which is more recent.
func (q *slotQueue) currentStates() (states slotStates) {
	q.locked(func() { states = slices.Clone(q.states) })
	for i, slot := range q.slots {
		switch current, outage := q.locker.waiters.Obstacle(backend.NewKeys(q.locker.opts.Prefix, slot).Lock); {
		case outage != nil:
			states[i].outage = outage
		case current != nil:
			states[i].held = heldBy(slot, *current)
		}
	}
	return states
}

// awaitSlot waits until the set's member has a slot.
func (s *setAcquisition) awaitSlot(ctx context.Context, w *slotWaiter) (err error) {
	a, q := s.members[0], w.queue
	defer func() { // also after a panic of a hook
		if r, served := w.leave(); served {
			err = a.adopt(r)
		}
	}()
	s.blocked = true
	var held *HeldError
	q.locked(func() { held = q.states.soonest() })
	if held != nil {
		a.reportHeld(new(*held))
	}
	if done := a.lock.events().blocked(); done != nil {
		defer done()
	}
	if w.await(ctx, a.lock.events()) {
		return nil // the result is adopted above
	}
	states := q.currentStates()
	if outage := states.outage(); outage != nil {
		a.lastHeld = nil
		return a.join(interruption(ctx), outage)
	}
	if held := states.soonest(); held != nil {
		a.lastHeld, s.allHeld = new(*held), true
	}
	return interruption(ctx)
}

// await calls the hooks of the shared requests until w has a result, or returns false.
func (w *slotWaiter) await(ctx context.Context, e events) bool {
	for {
		select {
		case call := <-w.hooks:
			call(e.values(), e.hooks())
		case r := <-w.result:
			w.result <- r
			for len(w.hooks) > 0 {
				(<-w.hooks)(e.values(), e.hooks())
			}
			return true
		case <-ctx.Done():
			return false
		case <-w.queue.locker.tasks.Done():
			return false
		}
	}
}

// leave removes w from its queue, or returns the result that came first.
func (w *slotWaiter) leave() (r slotResult, served bool) {
	q := w.queue
	q.locked(func() {
		if i := slices.Index(q.waiters, w); i >= 0 {
			q.remove(i)
		} else {
			r, served = <-w.result, true
		}
	})
	return r, served
}

// adopt continues with the lock of r, or returns its error.
func (a *acquisition) adopt(r slotResult) error {
	if r.err != nil {
		a.lastHeld = nil
		return r.err
	}
	r.watch.caller.Store(new(a.lock.events().values()))
	r.won.lock.stores = a.lock.stores
	r.won.attempts, r.won.contended = r.won.attempts+a.attempts, true
	*a = *r.won
	return nil
}
