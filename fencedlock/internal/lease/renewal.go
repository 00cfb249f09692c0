package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/internal/retry"
)

// renewalState is the renewal plan of one lease. Times are by the monotonic clock.
type renewalState struct {
	due       time.Duration
	attempt   uint32        // number of the latest attempt; only its failure triggers a retry
	replyBy   time.Duration // when to give up on the attempt in flight; 0 if there is none
	confirmBy time.Duration // after a clock jump: when the lease ends unless renewed; else 0
	lastErr   error
	failures  int // consecutive failures
}

// attempt is one request to renew a lease.
type attempt struct {
	lease   *Lease
	number  uint32 // sequence number, or 0 for an explicit Scheduler.Renew
	fenceID int64
	req     backend.RenewRequest

	result    backend.Result[backend.Status]
	applied   bool
	remaining time.Duration // time left on the lease after the reply; 0 if the lease had ended
}

func (l *Lease) newAttempt(number uint32, now clock.Instant) *attempt {
	ttl := l.terms.TTL
	if l.begun {
		ttl = l.terms.ttlFor(max(l.capByMaxHold(ttl, now), l.keepRemaining(now)))
		if ttl < l.terms.TTL {
			l.shortened = true
		}
	}
	return &attempt{lease: l, number: number, fenceID: l.grant.FenceID, req: backend.RenewRequest{LockRef: l.ref, TTL: ttl}}
}

// Renew immediately renews each lease that has not ended, in one batch per server. It returns each
// lease's request error. A nil error does not mean that the lock is still held: check Lease.Err.
func (s *Scheduler) Renew(ctx context.Context, leases ...*Lease) []error {
	timeout := s.timeouts.Request()
	attempts := make([]*attempt, len(leases))
	var batch []*attempt
	for i, l := range leases {
		left, ended := l.Remaining()
		if ended != nil {
			continue
		}
		// Do not wait for the reply longer than the lease lasts. If a clock jump has made the time
		// left unknown (0), wait up to TTL/3.
		timeout = min(timeout, cmp.Or(left, l.terms.TTL/3))
		s.mu.Lock()
		attempts[i] = l.newAttempt(0, s.now())
		s.mu.Unlock()
		batch = append(batch, attempts[i])
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	backend.ForEachServer(s.backend, batch, (*attempt).key, func(batch []*attempt) { s.renew(ctx, batch) })
	failures := make([]error, len(leases))
	for i, a := range attempts {
		if a != nil {
			failures[i] = a.result.Err
		}
	}
	return failures
}

func (a *attempt) key() string { return a.req.Keys.Lock }

// tick ends the lease or queues its renewal, whichever is due.
func (l *Lease) tick(now clock.Instant) {
	if l.expire(now) {
		return
	}
	r := &l.renewal
	if r.replyBy > 0 && now.Mono >= r.replyBy {
		l.backOff(context.DeadlineExceeded, now)
	}
	if r.replyBy == 0 && l.state != Refencing && now.Mono+l.slack() >= r.due {
		l.enqueue(now)
	}
	l.scheduler.schedule(l, now)
}

// expire ends the lease if its time is up, and reports whether it did.
func (l *Lease) expire(now clock.Instant) bool {
	r := &l.renewal
	var over bool
	switch {
	case l.begun && l.terms.MaxHold > 0 && now.Mono-l.begunAt >= l.terms.MaxHold:
		l.lose(HeldTooLong)
		return true
	case l.validity.ClockJumped(now):
		// The clock jump makes the time left uncertain. Renew at once, and end the lease unless a
		// renewal succeeds by confirmBy.
		if r.confirmBy == 0 {
			r.confirmBy = now.Mono + min(l.terms.TTL/3, l.validity.remainingMono(now))
			r.due = now.Mono
			r.replyBy = 0
		}
		over = now.Mono >= r.confirmBy
	default:
		r.confirmBy = 0
		over = l.validity.Remaining(now) <= 0
	}
	switch {
	case over && r.lastErr != nil:
		l.lose(RenewFailed)
	case over:
		l.lose(Expired)
	}
	return over
}

// expiresAt is when the lease ends unless a renewal succeeds.
func (l *Lease) expiresAt(now clock.Instant) time.Duration {
	if l.renewal.confirmBy > 0 {
		return l.renewal.confirmBy
	}
	return now.Mono + l.validity.Remaining(now)
}

// nextTick returns when the Scheduler must next look at the lease: to renew it, to time out a
// renewal, or to end it.
func (l *Lease) nextTick(now clock.Instant) time.Duration {
	end := now.Mono + l.capByMaxHold(l.expiresAt(now)-now.Mono, now)
	switch {
	case l.state == Refencing, l.queue != nil:
		return end
	case l.renewal.replyBy > 0:
		return min(end, l.renewal.replyBy)
	default:
		return min(end, l.renewal.due)
	}
}

// applyResult handles the result of a renewal: it extends the lease, ends it, or schedules a retry.
func (l *Lease) applyResult(a *attempt, sent, now clock.Instant) {
	// Ignore an outdated renewal: one sent before the lease got a new fence, or before it acquired
	// another lock library's key (Options.Legacy).
	current := (l.state == Granted || l.state == Held) && a.req.FenceID == l.ref.FenceID && a.req.Legacy.FenceID == l.ref.Legacy.FenceID
	if !current || l.expire(now) {
		return
	}
	switch err := a.result.Err; {
	case err != nil && a.number == l.renewal.attempt:
		l.backOff(err, now)
	case err != nil:
		// A failed request may still have extended the lock. Set lastErr so that ExpiresIn allows
		// for that.
		if sent.Mono > l.validity.Start.Mono {
			l.renewal.lastErr = cmp.Or(l.renewal.lastErr, err)
		}
	case a.result.Reply == backend.Renewed:
		l.extend(sent, now)
	default:
		l.lose(reasonFor(a.result.Reply))
		return
	}
	a.remaining = l.validity.Remaining(now)
	l.scheduler.schedule(l, now)
}

func (l *Lease) extend(sent, now clock.Instant) {
	if sent.Mono < l.validity.Start.Mono {
		return // overtaken by a later renewal
	}
	l.validity = Validity{Start: sent, TTL: l.terms.TTL}
	if l.validity.ClockJumped(now) {
		return // the clock jumped after this renewal was sent, so another is needed
	}
	l.renewal = renewalState{due: l.nextRenewal(), attempt: l.renewal.attempt}
	l.dequeue()
}

// backOff schedules the retry of a failed renewal, with exponential backoff. Near the end of the
// lease the delays shrink again, so that the lease survives if the server recovers at the last
// moment.
func (l *Lease) backOff(err error, now clock.Instant) {
	r := &l.renewal
	ttl := l.validity.TTL
	wait := min(ttl/60<<min(r.failures, 5), ttl/15, max((l.expiresAt(now)-now.Mono)/4, ttl/300))
	r.failures++
	r.lastErr = err
	r.replyBy = 0
	r.due = now.Mono + wait/2 + retry.Jitter(wait/2)
}

// firstRenewal is when to renew after a grant.
func (l *Lease) firstRenewal(now clock.Instant) time.Duration {
	due := l.nextRenewal()
	if l.validity.TTL < l.terms.TTL { // the lock was passed on by a local holder with a shorter TTL
		due = min(due, now.Mono+l.validity.Remaining(now)/4)
	}
	if l.scheduler.renewEarly {
		due = min(due, now.Mono+min(l.terms.TTL/20, time.Second))
	}
	return due
}

// nextRenewal returns when the next renewal is due. Jitter spreads out the renewals of locks that
// were acquired together.
func (l *Lease) nextRenewal() time.Duration {
	return l.validity.Start.Mono + l.terms.RenewEvery - retry.Jitter(l.terms.RenewEvery/10)
}

// slack is how early a renewal may be sent in order to share a batch.
func (l *Lease) slack() time.Duration { return l.terms.RenewEvery / 64 }
