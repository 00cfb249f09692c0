package quorum

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/internal/lockerr"
)

// QuarantineError says that a node has restarted and does not vote yet.
type QuarantineError struct{ Remaining time.Duration }

func (e *QuarantineError) Error() string {
	return fmt.Sprintf("it has restarted, may have forgotten what it promised, and votes in %v", e.Remaining.Round(time.Millisecond))
}

// Is matches [lockerr.ErrQuarantined].
func (e *QuarantineError) Is(target error) bool { return target == lockerr.ErrQuarantined }

// quarantine keeps a restarted node from voting. A restart breaks all connections, so it is
// enough to identify the server after each new one.
type quarantine struct {
	voter       backend.Voter
	period      time.Duration
	now         clock.Clock
	onIdentity  func()
	identifying chan struct{} // a mutex that a context can interrupt

	mu       sync.Mutex
	dials    uint64 // before the last Identify
	runID    string
	votesAt  time.Duration
	lastSeen time.Duration
}

func newQuarantine(voter backend.Voter, period time.Duration, now clock.Clock, onIdentity func()) *quarantine {
	return &quarantine{voter: voter, period: period, now: now, onIdentity: onIdentity, identifying: make(chan struct{}, 1)}
}

// check returns nil if a vote requested at the given time counts.
func (q *quarantine) check(ctx context.Context, at time.Duration) error {
	votesAt, current := q.status()
	if !current {
		if err := q.identify(ctx); err != nil {
			return err
		}
		votesAt, _ = q.status()
	}
	if at < votesAt {
		return &backend.TransientError{Err: &QuarantineError{votesAt - at}, Replied: true, Starting: true}
	}
	return nil
}

func (q *quarantine) status() (votesAt time.Duration, current bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.votesAt, q.isCurrent()
}

func (q *quarantine) isCurrent() bool { return q.runID != "" && q.dials == q.voter.Dials() }

// identify asks the server, one caller at a time, and again if that took a new connection.
func (q *quarantine) identify(ctx context.Context) error {
	ctx, cancel := deadline.Arm(ctx)
	defer cancel()
	select {
	case q.identifying <- struct{}{}:
		defer func() { <-q.identifying }()
	case <-ctx.Done():
		return &backend.TransientError{Err: ctx.Err()}
	}
	for range 3 {
		if _, current := q.status(); current {
			break
		}
		dials := q.voter.Dials()
		id, err := q.voter.Identify(ctx)
		if err != nil {
			return err
		}
		q.record(id, dials)
		q.onIdentity()
	}
	return nil
}

// record caps the uptime by the time since the previous run was last seen, because the
// server computes it from a wall clock that may have been set.
func (q *quarantine) record(id backend.Identity, dials uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now().Mono
	if id.RunID != q.runID && q.period > 0 {
		uptime := id.Uptime
		if q.runID != "" {
			uptime = min(uptime, now-q.lastSeen)
		}
		q.votesAt = now + q.period - max(uptime, 0)
	}
	q.runID = id.RunID
	q.dials = dials
	q.lastSeen = now
}

// markSeen records a reply of the identified run.
func (q *quarantine) markSeen() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isCurrent() {
		q.lastSeen = q.now().Mono
	}
}

func (q *quarantine) seenSince(t time.Duration) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.lastSeen >= t
}

func (q *quarantine) currentRunID() string {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.runID
}
