package fencedlock

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
)

const (
	// politeWaits is how often a set waits without keeping any lock.
	politeWaits = 3
	// firstKeep is how long it keeps locks during one wait at first.
	firstKeep = 250 * time.Millisecond
)

// take gets all locks from Redis. It asks for them together. If one is held, it gives back
// the others, waits for that one, and asks again.
//
// That could go on for ever, so after politeWaits a set keeps the locks whose names sort
// before the one that it waits for. Keeping only those cannot deadlock. If such a wait is long,
// the set gives them back after all, and is more patient from then on.
func (s *setAcquisition) take(ctx context.Context) (*acquisition, error) {
	if s.slots != nil {
		return s.members[0], s.takeAny(ctx)
	}
	l, keep := s.locker, firstKeep
	for waits := 0; ; waits++ {
		s.beginStep()
		blocker, err := s.ask(ctx)
		switch {
		case blocker == nil || err != nil:
			return blocker, err
		case s.mode == noWait:
			return blocker, blocker.lastHeld
		}
		i := slices.Index(s.members, blocker)
		before := s.members[:i]
		s.giveBack(s.members[i+1:])
		if waits < politeWaits {
			s.giveBack(before)
			before = nil
		}
		began := l.now().Mono
		if err := s.waitKeeping(ctx, blocker, before, keep); err != nil {
			return blocker, err
		}
		if waited := l.now().Mono - began; waited >= keep && len(before) > 0 {
			keep = 2 * waited
		}
	}
}

// waitKeeping waits for blocker, and gives back the kept locks if that takes longer than limit.
func (s *setAcquisition) waitKeeping(ctx context.Context, blocker *acquisition, kept []*acquisition, limit time.Duration) error {
	s.blocked = true
	if done := blocker.lock.events().blocked(); done != nil {
		defer done()
	}
	if len(kept) > 0 {
		markUnconfirmed(kept)
		done := make(chan struct{})
		timer := time.AfterFunc(limit, func() {
			defer close(done)
			s.giveBack(kept)
		})
		defer func() {
			if !timer.Stop() {
				<-done
			}
		}()
	}
	return blocker.wait(ctx)
}

// ask requests the missing locks. It returns the first member that is held or has failed,
// or nil when the set is complete.
func (s *setAcquisition) ask(ctx context.Context) (*acquisition, error) {
	if a := s.members[0]; len(s.members) == 1 && a.queuesAtOnce() {
		return a, nil
	}
	for {
		if !s.releases.Overdue() { // or it would find its own locks
			s.releases.Wait(cleanup.ReleaseTimeout(s.locker.backend.Timeouts()), ctx.Done())
		}
		missing := filter(s.members, (*acquisition).isMissing)
		if len(missing) > 0 {
			if failed, err := s.askFor(ctx, missing[:min(len(missing), backend.MaxBatch)]); failed != nil {
				return failed, err
			}
			continue
		}
		// Redis may have restarted during a wait, unnoticed by the locks that were kept.
		unconfirmed := filter(s.members, func(a *acquisition) bool { return a.unconfirmed })
		if len(unconfirmed) == 0 {
			return nil, nil
		}
		if failed, err := s.renew(ctx, unconfirmed); err != nil {
			return failed, err
		}
		for _, a := range unconfirmed {
			if a.unconfirmed = false; errors.Is(a.lock.Err(), ErrClosed) {
				return a, ErrClosed
			}
		}
		s.giveBack(filter(unconfirmed, func(a *acquisition) bool { return a.lock.Err() != nil }))
	}
}

// askFor repeats the requests of batch until one is refused, all are granted, or backOff gives
// up. A call that waits through an outage does so for one lock, and gives back the others.
func (s *setAcquisition) askFor(ctx context.Context, batch []*acquisition) (*acquisition, error) {
	l := s.locker
	if ctx.Err() != nil && s.members[0].attempts > 0 { // the first request is sent however short the wait
		return batch[0], batch[0].join(contextError(ctx))
	}
	for run := (failureRun{began: l.now().Mono}); len(batch) > 0; {
		failed, err := l.tryAll(ctx, batch, run.failures == 0)
		if err == nil {
			batch[0].lock.events().answered()
		}
		if failed == nil || !backend.IsTransient(err) {
			return failed, err
		}
		if err := failed.backOff(ctx, nil, &run, err); err != nil {
			return failed, err
		}
		markUnconfirmed(s.members)
		if batch = filter(batch, (*acquisition).isMissing); run.failures > 1 && s.mode != noWait {
			s.giveBack(filter(s.members, func(a *acquisition) bool { return a != failed }))
			batch = []*acquisition{failed}
		}
	}
	return nil, nil // lost before they had their legacy keys
}

// giveBack releases what members may have. They continue as new holders, which late
// releases cannot harm.
func (s *setAcquisition) giveBack(members []*acquisition) {
	members = filter(members, func(a *acquisition) bool { return a.maybeGranted })
	s.abandon(members)
	for _, a := range members {
		a.restart()
	}
}

func markUnconfirmed(members []*acquisition) {
	for _, a := range members {
		a.unconfirmed = a.granted
	}
}
