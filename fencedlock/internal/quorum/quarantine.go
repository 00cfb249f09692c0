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

// quarantine keeps a recently restarted node from voting, because it may have lost its locks.
//
// A restart changes the server's run ID. It also forces us to reconnect, so we fetch the run ID
// only after a dial.
type quarantine struct {
	voter       backend.Voter
	period      time.Duration
	now         clock.Clock
	onIdentity  func()
	identifying chan struct{} // a mutex that a context can interrupt

	mu       sync.Mutex
	dials    uint64 // the value of voter.Dials just before the last Identify
	runID    string
	votesAt  time.Duration
	lastSeen time.Duration
}

func newQuarantine(voter backend.Voter, period time.Duration, now clock.Clock, onIdentity func()) *quarantine {
	return &quarantine{voter: voter, period: period, now: now, onIdentity: onIdentity, identifying: make(chan struct{}, 1)}
}

// check returns an error if, at the given time, the server had restarted too recently to vote. It
// also fails if it cannot fetch the server's run ID and uptime.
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

// identify fetches the server's run ID and uptime, one caller at a time. It asks again if a
// connection was dialed meanwhile, which could mean another restart.
func (q *quarantine) identify(ctx context.Context) error {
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
		var id backend.Identity
		var err error
		// A login that ignores ctx must not keep q.identifying, or the node would never vote again.
		if !deadline.Run(ctx, func() { id, err = q.voter.Identify(ctx) }) {
			return &backend.TransientError{Err: ctx.Err()}
		}
		if err != nil {
			return err
		}
		q.record(id, dials)
		q.onIdentity()
	}
	return nil
}

// record stores the server's identity. A new run ID may mean a restart, so the node must not vote
// until it has been up for q.period.
func (q *quarantine) record(id backend.Identity, dials uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now().Mono
	if id.RunID != q.runID && q.period > 0 {
		uptime := id.Uptime
		if q.runID != "" {
			// Redis may overstate its uptime if its wall clock has jumped. The restart must have
			// happened after the old process last replied to us, so cap the uptime accordingly.
			uptime = min(uptime, now-q.lastSeen)
		}
		q.votesAt = now + q.period - max(uptime, 0)
	}
	q.runID = id.RunID
	q.dials = dials
	q.lastSeen = now
}

// markSeen records that the server has just replied. It is a no-op if the run ID has not been
// checked since the last dial, because the reply may be from a restarted server.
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
