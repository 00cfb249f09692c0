package fencedlock

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
)

// The replicas of a job queue for its turn, which is a lock without stores, hooks or a Legacy key. Only
// the holder of the turn queues for the resource. So a run costs one claim, and a handler waits for one
// run at most. The turn guards no data: if it is lost, two replicas queue for the resource.

// tryIfDue tries one run if a period needs it. After a failed run, it keeps the turn through the pause,
// so that all replicas share the pause.
func (s *schedule) tryIfDue(ctx context.Context) error {
	if !s.hasResumed {
		if err := s.resume(ctx); err != nil {
			return err
		}
		s.hasResumed = true
	}
	if isDue, err := s.advance(ctx); !isDue {
		return err
	}
	s.reportSuccess(ctx) // now, because the run may crash this process
	turn, err := s.awaitTurn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = turn.Release(ctx) }() // the Locker repeats a release that fails
	// Usually, the previous holder of the turn has finished the period.
	if isDue, err := s.advance(ctx); !isDue {
		return err
	}
	pause, err := s.lockAndRun(ctx, turn)
	if err != nil {
		return err
	}
	return s.locker.sleep(ctx, pause)
}

// awaitTurn waits without a limit, because a replica that gave up would lose its place. It ignores
// Options.Unfair, which would let a broken replica take every turn.
func (s *schedule) awaitTurn(ctx context.Context) (*Lock, error) {
	l := s.locker
	// If the caller holds the resource, the holder of the turn waits for the caller.
	if err := l.checkReentry(ctx, s.resource); err != nil {
		return nil, err
	}
	t, err := l.opts.terms(&s.opts)
	if err != nil {
		return nil, err
	}
	// No operator can release the turn of a crashed replica, so it must not last for a long TTL.
	ttl := min(t.TTL, DefaultTTL)
	t = terms{TTL: ttl, RenewEvery: min(t.RenewEvery, ttl/3), label: t.label}
	owner := backend.Owner{Keys: s.turnKeys(), Holder: fencedstore.NewHolder()}
	m := new(l.newMemberOf(owner, observer{ctx, &noHooks}, s.resource+", job "+s.job.Name, t, waitForPeriod))
	err = m.try(ctx)
	if m.isHeld(err) {
		err = m.waitInQueue(ctx, waitqueue.Limit{})
	}
	if err != nil {
		failed := acquisition{locker: l, members: []*member{m}}
		return nil, failed.abort(ctx, m, err)
	}
	return m.lock, nil
}

// lockAndRun locks the resource, and runs the job if it is still due. It returns the pause after a failed run.
func (s *schedule) lockAndRun(ctx context.Context, turn *Lock) (pause time.Duration, err error) {
	opts := s.opts
	opts.MaxHold, err = s.maxHold(ctx)
	if err != nil {
		return 0, err
	}
	a, err := s.locker.newAcquisition(ctx, []string{s.resource}, &opts, waitForPeriod)
	if err != nil {
		return 0, err
	}
	returned := make(chan struct{})
	defer close(returned)
	go releaseIfStuck(ctx, turn, a.members[0].lock.lease.Done(), returned)
	if err := a.run(ctx); err != nil {
		return 0, err
	}
	return s.runIfDue(ctx, a.members[0].lock)
}

// releaseIfStuck passes the turn on if a function or a store has not returned soon after the end of
// the resource's lock.
func releaseIfStuck(ctx context.Context, turn *Lock, lockEnded, returned <-chan struct{}) {
	select {
	case <-returned:
	case <-lockEnded:
		if retry.Sleep(claimGrace, returned, nil) {
			_ = turn.Release(ctx)
		}
	}
}
