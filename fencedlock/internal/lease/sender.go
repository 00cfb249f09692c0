package lease

import (
	"context"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// maxSenders bounds the batches in flight that are younger than the command timeout.
const maxSenders = 8

// startSenders starts a goroutine for each batch that is ready. The mutex is held.
func (s *Scheduler) startSenders() {
	for s.ready.Len() > s.starting*backend.MaxBatch && s.senders < maxSenders && !s.closed {
		s.senders++
		s.starting++
		s.wg.Add(1)
		go s.runSender()
	}
}

// runSender sends one batch. It frees its place when the reply is overdue, and before it
// calls observers, so that neither holds up other renewals.
func (s *Scheduler) runSender() {
	batch := s.takeBatch()
	overdue := time.AfterFunc(s.timeouts.Command, s.freeSender)
	backend.ForEachServer(s.backend, batch, (*attempt).key, s.sendTo)
	if overdue.Stop() {
		s.freeSender()
	}
	s.wg.Done()
	s.notifier.notify(batch)
}

func (s *Scheduler) freeSender() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.senders--
	s.startSenders()
}

// takeBatch takes the leases that expire first. Under overload all leases then get shorter,
// but none runs out.
func (s *Scheduler) takeBatch() []*attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.starting--
	now := s.now()
	batch := make([]*attempt, min(s.ready.Len(), backend.MaxBatch))
	for i := range batch {
		l := s.ready.popMin()
		l.renewal.attempt++
		l.renewal.replyBy = now.Mono + min(l.validity.TTL/6, s.timeouts.Command)
		batch[i] = l.newAttempt(l.renewal.attempt, now)
		s.schedule(l, now)
	}
	return batch
}

// sendTo renews the leases of one server, or postpones them while it is silent.
func (s *Scheduler) sendTo(server string, batch []*attempt) {
	if server != "" { // one of several
		if !s.throttle.begin(server, s.now().Mono) {
			s.postpone(batch)
			return
		}
		defer func() {
			replied := slices.ContainsFunc(batch, func(a *attempt) bool { return backend.Replied(a.result.Err) })
			s.throttle.finish(server, replied, s.now().Mono)
		}()
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.timeouts.Request())
	defer cancel()
	s.renew(ctx, batch)
}

func (s *Scheduler) postpone(batch []*attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.now()
	for _, a := range batch {
		if l := a.lease; l.end.err == nil && a.number == l.renewal.attempt {
			l.postpone(now)
			s.schedule(l, now)
		}
	}
}

// renew sends a batch and applies its results.
func (s *Scheduler) renew(ctx context.Context, batch []*attempt) {
	reqs := make([]backend.RenewRequest, len(batch))
	for i, a := range batch {
		reqs[i] = a.req
	}
	sent := s.now()
	for i, result := range s.backend.Renew(ctx, reqs) {
		batch[i].result = result
	}
	s.detectForced(ctx, batch)
	s.mu.Lock()
	defer s.unlock()
	now := s.now()
	for _, a := range batch {
		a.lease.applyResult(a, sent, now)
	}
}

// detectForced sets the reply Forced for missing locks that an operator released.
func (s *Scheduler) detectForced(ctx context.Context, batch []*attempt) {
	var missing []*attempt
	var refs []backend.LockRef
	for _, a := range batch {
		if a.result.Reply == backend.Absent || a.result.Reply == backend.Taken {
			missing, refs = append(missing, a), append(refs, a.req.LockRef)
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
