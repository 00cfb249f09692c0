package slots

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/internal/retry"
)

// maxPendingReplies is the buffer size of Waiter.replies. Replies that do not fit are dropped.
const maxPendingReplies = 16

// A call that reaches MaxWait asks Redis one last time whether a resource is free. refreshPoll is
// how often it checks for the replies.
const refreshPoll = 2 * time.Millisecond

// requeueInterval limits how often a waiting process moves to the back of Redis' queues, so that a
// very short MaxWait cannot flood Redis. It is multiplied by the number of resources, because each
// has its own queue.
const requeueInterval = 10 * time.Millisecond

// Request describes the slots and options that a call waits for. Calls share a queue if their
// Requests are equal except for MaxWait and Limit.
type Request struct {
	Names   []string // sorted
	Label   string
	Terms   lease.Terms
	MaxWait time.Duration   // 0 for no limit
	Limit   waitqueue.Limit // when the wait ends
}

type queueKey struct {
	names, label string
	terms        lease.Terms
}

func (r Request) key() queueKey { return queueKey{fmt.Sprintf("%q", r.Names), r.Label, r.Terms} }

// queue is a FIFO of the AcquireAny calls that wait for the same resources with the same options.
//
// It would be costly for each call to wait in Redis for every resource. Instead, the calls share
// one goroutine per resource, which acquires the lock and gives it to the first call in line.
type queue[L any] struct {
	*Slots[L]
	Request
	id   queueKey
	stop context.CancelFunc // stops the slots' goroutines
	done chan struct{}      // closed when all of the slots' goroutines have exited

	// Guarded by the mutex of Slots.
	waiters []*Waiter[L]
	states  States
	serving int // number of slot goroutines still running
}

// JoinExisting appends a waiter to the queue of r, or returns nil if there is none.
func (s *Slots[L]) JoinExisting(r Request) *Waiter[L] {
	key := r.key()
	s.mu.Lock()
	defer s.mu.Unlock()
	if q := s.queues[key]; q != nil {
		return q.add(r)
	}
	return nil
}

// Join appends a waiter to the queue for r. If there is no such queue, Join creates one, and starts
// a goroutine running serve for each of r.Names. serve's context is canceled when the last waiter
// leaves. states is the result of the preceding Search.
func (s *Slots[L]) Join(r Request, states States, serve func(context.Context, Slot[L])) *Waiter[L] {
	key := r.key()
	s.mu.Lock()
	if q := s.queues[key]; q != nil {
		defer s.mu.Unlock()
		return q.add(r)
	}
	ctx, stop := context.WithCancel(context.Background())
	q := &queue[L]{Slots: s, Request: r, id: key, stop: stop, done: make(chan struct{}), states: states, serving: len(r.Names)}
	s.queues[key] = q
	w := q.add(r)
	s.mu.Unlock()
	for i, name := range r.Names {
		s.cfg.Tasks.Go(func() {
			defer q.goroutineDone()
			serve(ctx, Slot[L]{Name: name, queue: q, index: i})
		})
	}
	return w
}

// add appends a new waiter. The caller must hold q.mu.
func (q *queue[L]) add(r Request) *Waiter[L] {
	w := &Waiter[L]{queue: q, maxWait: r.MaxWait, limit: r.Limit, result: make(chan Result[L], 1), replies: make(chan reply, maxPendingReplies)}
	q.waiters = append(q.waiters, w)
	return w
}

// remove deletes waiter i, and stops the queue if no waiter is left. The caller must hold q.mu.
func (q *queue[L]) remove(i int) {
	q.waiters = slices.Delete(q.waiters, i, i+1)
	if len(q.waiters) == 0 {
		delete(q.queues, q.id)
		q.stopping = append(q.stopping, q)
		q.stop()
	}
}

// goroutineDone records that a slot's goroutine has exited. The last call closes q.done.
func (q *queue[L]) goroutineDone() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.serving--
	if q.serving == 0 {
		q.stopping = slices.DeleteFunc(q.stopping, func(other *queue[L]) bool { return other == q })
		close(q.done)
	}
}

// awaitStopping waits up to limit for the queues that are shutting down, because they may still
// hold locks. It skips queues that involve none of names.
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

// currentStates returns the latest known holder or outage of each slot. It prefers the information
// in package waitqueue, because q.states may be out of date.
func (q *queue[L]) currentStates() States {
	q.mu.Lock()
	states := slices.Clone(q.states)
	q.mu.Unlock()
	for i, name := range q.Names {
		switch current, outage := q.cfg.Waiters.Blocker(q.keys(name).Lock); {
		case outage != nil:
			states[i].outage = outage
		case current != nil:
			states[i].held = heldBy(name, *current)
		}
	}
	return states
}

// refresh gives a call that is about to time out a last chance: it asks Redis again for each
// resource that was not polled recently. It reports whether a reply is still pending. See
// [waitqueue.Queues.Refresh].
func (q *queue[L]) refresh(limit waitqueue.Limit) (pending bool) {
	for _, name := range q.Names {
		if q.cfg.Waiters.Refresh(q.keys(name).Lock, limit) {
			pending = true
		}
	}
	return pending
}

// Slot is one of the resources that a queue waits for. The goroutine that acquires the resource
// uses it to deliver locks and errors to the waiting calls.
type Slot[L any] struct {
	Name  string
	queue *queue[L]
	index int
}

// MaxWait returns how long this process may stay in Redis' queue before it must move to the back,
// or 0 for no limit. The limit is never shorter than the timeout of any waiting call.
//
// Without a limit, a process that always has some call waiting would never lose its position. It
// could starve a process with only one call, which loses its position at each timeout.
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

// Report records the outcome of a request for the slot, and forwards it to the first waiter. outage
// is nil if Redis answered.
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

// Deliver gives the slot's lock to the first waiter that is not late, or else to the last waiter. It
// returns false if nobody waits.
func (s Slot[L]) Deliver(lock L, fenceID int64) bool {
	q := s.queue
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiters) == 0 {
		return false
	}
	q.states[s.index] = state{held: &Held{Resource: s.Name, Label: q.Label, TTL: q.Terms.TTL, FenceID: fenceID}}
	i := 0
	for i < len(q.waiters)-1 && q.waiters[i].limit.IsLate() {
		i++
	}
	q.waiters[i].result <- Result[L]{Lock: lock}
	q.remove(i)
	return true
}

// Fail reports that acquiring the slot failed, and makes all waiters of the queue return err. If
// isOutage is true, the waiters fail only if all other slots are unreachable too.
func (s Slot[L]) Fail(err error, isOutage bool) {
	q := s.queue
	// q.states may miss an outage: if another queue waits for the same resource, that queue may be
	// the one sending the requests. currentStates includes those failures too.
	states := q.currentStates()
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
	result  chan Result[L] // receives one value when Deliver or Fail dequeues the waiter
	replies chan reply
	maxWait time.Duration
	limit   waitqueue.Limit
}

// Result is a granted lock, or the error that ends the wait.
type Result[L any] struct {
	Lock L
	Err  error
}

// reply is the outcome of one request for a slot. outage is nil if Redis answered.
type reply struct {
	slot   string
	outage error
}

// FirstToExpire returns the held slot with the shortest TTL, or nil. It uses cached information,
// which may be older than that of [Waiter.States].
func (w *Waiter[L]) FirstToExpire() *Held {
	w.queue.mu.Lock()
	defer w.queue.mu.Unlock()
	return w.queue.states.FirstToExpire()
}

// States returns the latest known holder or outage of each slot.
func (w *Waiter[L]) States() States { return w.queue.currentStates() }

// Await blocks until one of these happens:
//   - The waiter gets a lock or an error: served is true, and Leave returns the result.
//   - MaxWait passes: overdue describes the holder whose lock expires first. If no reachable server
//     has reported a holder, Await keeps waiting.
//   - ctx ends, or the Locker is closed.
//
// Meanwhile, Await calls report on the caller's goroutine for each [Slot.Report] that it receives.
func (w *Waiter[L]) Await(ctx context.Context, report func(slot string, outage error)) (served bool, overdue *Held) {
	alarm := w.limit.Alarm()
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
				refreshing = w.queue.refresh(w.limit)
				// Wait once more even if no reply is pending: the last reply may have granted a
				// lock that has not been delivered yet.
				alarm = time.After(refreshPoll)
				continue
			}
			reachable := slices.DeleteFunc(w.States(), func(s state) bool { return s.outage != nil })
			if held := reachable.FirstToExpire(); held != nil {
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

// Leave removes w from its queue. If w has already received a lock or an error, Leave returns that
// result and true.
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
