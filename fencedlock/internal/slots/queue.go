package slots

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// maxPendingReplies is how many replies a waiter can be behind before further ones are dropped.
const maxPendingReplies = 16

// refreshPoll is how often a waiter at its limit looks for the replies to its last requests.
const refreshPoll = 2 * time.Millisecond

// requeueInterval limits how often a queue gives up a place and takes a new one, over all its slots.
const requeueInterval = 10 * time.Millisecond

// Request is what a call waits for. Calls whose requests differ at most in MaxWait can use each
// other's locks.
type Request struct {
	Names   []string // sorted
	Label   string
	Terms   lease.Terms
	MaxWait time.Duration // 0 for no limit
}

type queueKey struct {
	names, label string
	terms        lease.Terms
}

func (r Request) key() queueKey { return queueKey{fmt.Sprintf("%q", r.Names), r.Label, r.Terms} }

// queue is the calls with one request, in the order of arrival. While there are any, one
// goroutine for each slot waits as Acquire does, and gives its lock to the first call. So the
// cost of serving a call does not grow with the number of slots.
type queue[L any] struct {
	*Slots[L]
	Request
	id   queueKey
	stop context.CancelFunc // ends the goroutines
	done chan struct{}      // closed when they have ended

	// Guarded by the mutex of Slots.
	waiters []*Waiter[L]
	states  States
	serving int // goroutines
}

// JoinExisting appends a waiter to the queue of r, or returns nil if there is none.
func (s *Slots[L]) JoinExisting(r Request) *Waiter[L] {
	key := r.key()
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.queues[key]; q != nil {
		return q.add(r.MaxWait)
	}
	return nil
}

// Join appends a waiter to the queue of r. A new queue begins with states, and calls serve for each
// slot on a goroutine. The context of serve ends with the last waiter.
func (s *Slots[L]) Join(r Request, states States, serve func(context.Context, Slot[L])) *Waiter[L] {
	key := r.key()
	s.mu.Lock()
	if q := s.queues[key]; q != nil {
		defer s.mu.Unlock()
		return q.add(r.MaxWait)
	}
	ctx, stop := context.WithCancel(context.Background())
	q := &queue[L]{Slots: s, Request: r, id: key, stop: stop, done: make(chan struct{}), states: states, serving: len(r.Names)}
	s.queues[key] = q
	w := q.add(r.MaxWait)
	s.mu.Unlock()
	for i, name := range r.Names {
		s.cfg.Tasks.Go(func() {
			defer q.goroutineDone()
			serve(ctx, Slot[L]{Name: name, queue: q, index: i})
		})
	}
	return w
}

// add expects the mutex to be held.
func (q *queue[L]) add(maxWait time.Duration) *Waiter[L] {
	w := &Waiter[L]{queue: q, maxWait: maxWait, result: make(chan Result[L], 1), replies: make(chan reply, maxPendingReplies)}
	q.waiters = append(q.waiters, w)
	return w
}

// remove ends the queue with its last waiter. The mutex is held.
func (q *queue[L]) remove(i int) {
	q.waiters = slices.Delete(q.waiters, i, i+1)
	if len(q.waiters) == 0 {
		delete(q.queues, q.id)
		q.stopping = append(q.stopping, q)
		q.stop()
	}
}

// goroutineDone counts a goroutine that has ended.
func (q *queue[L]) goroutineDone() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.serving--
	if q.serving == 0 {
		q.stopping = slices.DeleteFunc(q.stopping, func(other *queue[L]) bool { return other == q })
		close(q.done)
	}
}

// awaitStopping waits until the queues that have ended have given back any of names, or for limit.
func (s *Slots[L]) awaitStopping(ctx context.Context, names []string, limit time.Duration) {
	s.mu.Lock()
	stopping := slices.Clone(s.stopping)
	s.mu.Unlock()
	wanted := func(name string) bool {
		_, found := slices.BinarySearch(names, name)
		return found
	}
	end := time.Now().Add(limit)
	for _, q := range stopping {
		if slices.ContainsFunc(q.Names, wanted) {
			retry.Sleep(time.Until(end), q.done, ctx.Done())
		}
	}
}

// currentStates adds what the local queues of the slots know, which is more recent.
func (q *queue[L]) currentStates() States {
	q.mu.Lock()
	states := slices.Clone(q.states)
	q.mu.Unlock()
	for i, name := range q.Names {
		switch current, outage := q.cfg.Waiters.Obstacle(q.keys(name).Lock); {
		case outage != nil:
			states[i].outage = outage
		case current != nil:
			states[i].held = heldBy(name, *current)
		}
	}
	return states
}

// refresh is [waitqueue.Queues.Refresh] for all slots.
func (q *queue[L]) refresh(limit waitqueue.Limit) (pending bool) {
	for _, name := range q.Names {
		if q.cfg.Waiters.Refresh(q.keys(name).Lock, limit) {
			pending = true
		}
	}
	return pending
}

// Slot is a queue as the goroutine for one slot sees it.
type Slot[L any] struct {
	Name  string
	queue *queue[L]
	index int
}

// MaxWait returns how long the slot may keep a place in the backend's queue, or 0 if a waiter has no
// limit. If a place outlasted the waiters' limits, busy processes would always be ahead of quiet ones.
func (s Slot[L]) MaxWait() time.Duration {
	longest := time.Duration(len(s.queue.Names)) * requeueInterval
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	for _, w := range s.queue.waiters {
		if w.maxWait == 0 {
			return 0
		}
		longest = max(longest, w.maxWait)
	}
	return longest
}

// SetHeld records who has the slot.
func (s Slot[L]) SetHeld(held *Held) {
	s.queue.mu.Lock()
	defer s.queue.mu.Unlock()
	s.queue.states[s.index] = state{held: held}
}

// Report records that Redis has answered a request, or the outage. The first waiter learns of it.
func (s Slot[L]) Report(outage error) {
	q := s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	q.states[s.index].outage = outage
	if len(q.waiters) > 0 {
		select {
		case q.waiters[0].replies <- reply{s.Name, outage}:
		default:
		}
	}
}

// Deliver gives the slot's lock to the first waiter, or returns false if there is none.
func (s Slot[L]) Deliver(lock L, fenceID int64) bool {
	q := s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiters) == 0 {
		return false
	}
	q.states[s.index] = state{held: &Held{Resource: s.Name, Label: q.Label, TTL: q.Terms.TTL, FenceID: fenceID}}
	q.waiters[0].result <- Result[L]{Lock: lock}
	q.remove(0)
	return true
}

// Fail ends all waits with err, unless that is an outage which spares another slot.
func (s Slot[L]) Fail(err error, isOutage bool) {
	q := s.queue
	states := q.currentStates() // another queue may be the one that sends the requests
	q.mu.Lock()
	defer q.mu.Unlock()
	if isOutage {
		q.states[s.index].outage = err
		for i := range states {
			if states[i].outage == nil && q.states[i].outage == nil {
				return
			}
		}
	}
	for i, w := range slices.Backward(q.waiters) {
		w.result <- Result[L]{Err: err}
		q.remove(i)
	}
}

// Waiter is one call in a queue. Its methods are for that call's goroutine.
type Waiter[L any] struct {
	queue   *queue[L]
	result  chan Result[L] // sent to when another goroutine removes it from the queue
	replies chan reply
	maxWait time.Duration
}

// Result is a granted lock, or the error that ends the wait.
type Result[L any] struct {
	Lock L
	Err  error
}

// reply is how a request for a slot went.
type reply struct {
	slot   string
	outage error
}

// Soonest is [States.Soonest] of what the queue itself has seen.
func (w *Waiter[L]) Soonest() *Held {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()
	return w.queue.states.Soonest()
}

// States returns why the slots cannot be had.
func (w *Waiter[L]) States() States { return w.queue.currentStates() }

// Await waits until Leave has a result, or returns false. If it gives up at the limit, it also returns
// a holder. Meanwhile it passes each [Slot.Report] to report, which so runs on the caller's goroutine.
func (w *Waiter[L]) Await(ctx context.Context, report func(slot string, outage error)) (served bool, overdue *Held) {
	limit := waitqueue.LimitIn(w.maxWait)
	alarm := limit.Alarm()
	refreshing := true
	for {
		select {
		case r := <-w.replies:
			report(r.slot, r.outage)
		case result := <-w.result:
			w.result <- result
			for len(w.replies) > 0 {
				r := <-w.replies
				report(r.slot, r.outage)
			}
			return true, nil
		case <-alarm:
			if refreshing {
				refreshing = w.queue.refresh(limit)
				alarm = time.After(refreshPoll) // also after the last reply, whose lock is yet to be delivered
				continue
			}
			reachable := slices.DeleteFunc(w.States(), func(s state) bool { return s.outage != nil })
			if held := reachable.Soonest(); held != nil {
				return false, held
			}
			alarm = time.After(waitqueue.OverduePoll)
		case <-ctx.Done():
			return false, nil
		case <-w.queue.cfg.Tasks.Done():
			return false, nil
		}
	}
}

// Leave removes w from its queue, or returns the result that came first.
func (w *Waiter[L]) Leave() (_ Result[L], served bool) {
	q := w.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.waiters, w)
	if i < 0 {
		return <-w.result, true
	}
	q.remove(i)
	return Result[L]{}, false
}
