package fencedlock

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

// The replicas of a job queue for its turn, which is a lock without stores, hooks or a Legacy key. Only
// the holder of the turn queues for the resource. So a run costs one claim, and a handler waits for one
// run at most. The turn guards no data: if it is lost, two replicas queue for the resource.

// tryIfDue tries one run if a period needs it. After a failed run, it keeps the turn through the pause,
// so that all replicas share the pause.
func (s *schedule) tryIfDue(ctx context.Context) error {
	if !s.hasResumed {
		if err := s.cursor.Resume(ctx); err != nil {
			return err
		}
		s.hasResumed = true
	}
	if isDue, err := s.cursor.Advance(ctx); !isDue {
		return err
	}
	s.reportSuccess(ctx) // now, because the run may crash this process
	turn, err := s.awaitTurn(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = turn.Release(ctx) }() // the Locker repeats a release that fails
	pause, err := s.useTurn(ctx, turn)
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
	owner := backend.Owner{Keys: s.ledger.keys(s.cursor.Calendar.Name(), "turn", "now"), Holder: fencedstore.NewHolder()}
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

// useTurn locks the resource, and runs the job if it is still due. It returns the pause after a failed run.
//
// A function, a store, a hook or a logger may hang. A watchdog then passes the turn on: after the longest
// wait for the resource, or soon after the resource's lock has ended.
func (s *schedule) useTurn(ctx context.Context, turn *Lock) (pause time.Duration, _ error) {
	watchdog := time.AfterFunc(s.opts.MaxWait, func() { _ = turn.Release(ctx) })
	defer watchdog.Stop()
	onLockEnd := func(error) { watchdog.Reset(claimGrace) }
	// Usually, the previous holder of the turn has finished the period.
	if isDue, err := s.cursor.Advance(ctx); !isDue {
		return 0, err
	}
	a, err := s.prepareRun(ctx)
	if err != nil {
		return 0, err
	}
	a.members[0].lock.lease.AddCancel(onLockEnd)
	if err := a.run(ctx); err != nil {
		return 0, err
	}
	k := a.members[0].lock
	watchdog.Stop()
	k.lease.AddCancel(onLockEnd) // again, because the lock may have ended just before the stop
	return s.runIfDue(ctx, k)
}
