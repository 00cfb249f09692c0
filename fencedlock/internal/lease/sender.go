package lease

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

// maxSenders limits the renewal batches in flight to one server. A batch stops counting once it
// exceeds the command timeout.
const maxSenders = 8

// serverQueue holds the due renewals of one server, so that an unresponsive server does not delay
// the others. The Scheduler's mutex guards it.
type serverQueue struct {
	ready    leaseHeap // leases whose renewal is due but not yet sent, earliest expiry first
	senders  int
	starting int // runSender goroutines that have not yet taken their batch from ready
}

// queueFor returns the queue of the server that has key. The mutex is held.
func (s *Scheduler) queueFor(key string) *serverQueue {
	server := s.backend.ServerOf(key)
	q := s.queues[server]
	if q == nil {
		q = &serverQueue{ready: leaseHeap{entry: func(l *Lease) *heapEntry { return &l.readyEntry }}}
		s.queues[server] = q
	}
	return q
}

// enqueue adds the lease to its server's renewal queue, or updates its position there.
func (l *Lease) enqueue(now clock.Instant) {
	if l.queue == nil {
		l.queue = l.scheduler.queueFor(l.Key())
	}
	l.queue.ready.put(l, l.expiresAt(now))
}

// dequeue undoes enqueue, if the lease is waiting.
func (l *Lease) dequeue() {
	if l.queue != nil {
		l.queue.ready.remove(l)
		l.queue = nil
	}
}

// serveQueues starts sending the due renewals of each server, and deletes idle queues. The mutex is
// held.
func (s *Scheduler) serveQueues() {
	for server, q := range s.queues {
		s.startSenders(q)
		if q.senders == 0 && q.ready.Len() == 0 {
			delete(s.queues, server)
		}
	}
}

// startSenders starts a goroutine for each batch that is ready. The mutex is held.
func (s *Scheduler) startSenders(q *serverQueue) {
	for q.ready.Len() > q.starting*backend.MaxBatch && q.senders < maxSenders && !s.closed {
		q.senders++
		q.starting++
		s.wg.Add(1)
		go s.runSender(q)
	}
}

// runSender renews one batch and notifies the observers.
func (s *Scheduler) runSender(q *serverQueue) {
	batch := s.takeBatch(q)
	// A slow reply must not delay other renewals, so an overdue batch stops counting toward
	// maxSenders.
	overdue := time.AfterFunc(s.timeouts.Command, func() { s.freeSender(q) })
	if len(batch) > 0 { // the leases may have ended meanwhile
		ctx, cancel := context.WithTimeout(context.Background(), s.timeouts.Request())
		s.renew(ctx, batch)
		cancel()
	}
	if overdue.Stop() {
		s.freeSender(q)
	}
	s.wg.Done()
	// Notify last, so that a slow observer does not delay other renewals.
	s.notifier.notify(batch)
}

func (s *Scheduler) freeSender(q *serverQueue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q.senders--
	s.startSenders(q)
}

// takeBatch dequeues a batch of leases to renew, earliest expiry first. Under overload, this order
// spreads the delay over all leases instead of starving some.
func (s *Scheduler) takeBatch(q *serverQueue) []*attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	q.starting--
	now := s.now()
	batch := make([]*attempt, min(q.ready.Len(), backend.MaxBatch))
	for i := range batch {
		l := q.ready.leases[0]
		l.dequeue()
		l.renewal.attempt++
		l.renewal.replyBy = now.Mono + min(l.validity.TTL/6, s.timeouts.Command)
		batch[i] = l.newAttempt(l.renewal.attempt, now)
		s.schedule(l, now)
	}
	return batch
}

// renew sends a batch and applies its results.
func (s *Scheduler) renew(ctx context.Context, batch []*attempt) {
	sent := s.now()
	reqs := make([]backend.RenewRequest, len(batch))
	for i, a := range batch {
		reqs[i] = a.req
		reqs[i].OnRenewed = func() {
			a.result.Reply = backend.Renewed
			s.applyResults(sent, a)
		}
	}
	for i, result := range s.backend.Renew(ctx, reqs) {
		batch[i].result = result
	}
	s.detectForced(ctx, batch)
	s.applyResults(sent, batch...)
}

// applyResults updates the leases with the results of attempts. It skips results that were already
// applied by the OnRenewed callback.
func (s *Scheduler) applyResults(sent clock.Instant, attempts ...*attempt) {
	s.mu.Lock()
	defer s.unlockAndNotify()
	now := s.now()
	for _, a := range attempts {
		if !a.applied {
			a.applied = true
			a.lease.applyResult(a, sent, now)
		}
	}
}

// detectForced asks the backend about each lock whose renewal found it gone. If an operator
// force-released the lock, the result is changed to Forced.
func (s *Scheduler) detectForced(ctx context.Context, batch []*attempt) {
	var missing []*attempt
	var refs []backend.LockRef
	for _, a := range batch {
		if a.result.Reply == backend.Absent || a.result.Reply == backend.Taken {
			missing = append(missing, a)
			refs = append(refs, a.req.LockRef)
		}
	}
	if len(missing) == 0 {
		return
	}
	for i, result := range s.backend.WasForced(ctx, refs) {
		if result.Reply == backend.Forced {
			missing[i].result = result
		}
	}
}
