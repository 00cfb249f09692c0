package rehearsal

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// scenarios run in this order, and share one resource. counter-behind must be last: it claims an
// artificially high fence ID, which would affect later scenarios.
var scenarios = []struct {
	name string
	play func(*scene, context.Context) (Event, error)
}{
	{"paused-holder", (*scene).pausedHolder},
	{"hung-transaction", (*scene).hungTransaction},
	{"forced-release", (*scene).forcedRelease},
	{"lost-lock", (*scene).lostLock},
	{"lost-reply", (*scene).lostReply},
	{"counter-behind", (*scene).counterBehind},
}

// Play runs each failure scenario and reports its verdict. It returns [ErrFailed] if any verdict is
// [Failed] or [Unknown]. Any other error means that Play could not start, or that config.Report
// failed. When ctx ends, it cleans up and returns.
func Play(ctx context.Context, config Config) error { return run(ctx, config, (*rehearsal).playAll) }

func (r *rehearsal) playAll(ctx context.Context) {
	for _, scenario := range scenarios {
		e, err := r.play(ctx, scenario.play)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			e = eventOf(scenario.name, err)
		}
		e.Name = scenario.name
		r.report(e)
	}
}

// scene is the state of one scenario, in which two actors compete for a resource. toRedis and
// toPostgres inject faults into the first actor's connections.
type scene struct {
	*rehearsal
	resource            string
	first, second       *actor
	toRedis, toPostgres link
}

func (r *rehearsal) play(ctx context.Context, scenario func(*scene, context.Context) (Event, error)) (_ Event, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	s := &scene{rehearsal: r, resource: r.scratchName(mainSuffix)}
	if s.first, err = r.newActor(ctx, s.toRedis.wrap, &s.toPostgres); err != nil {
		return Event{}, err
	}
	defer s.first.close()
	if s.second, err = r.newActor(ctx, nil, nil); err != nil {
		return Event{}, err
	}
	defer s.second.close()
	defer s.toRedis.heal()
	r.connect(ctx, s.first.clients[0], s.second.clients[0])
	return scenario(s, ctx)
}

// hold lets the first actor acquire the lock with a short lease, and checks that it can write.
func (s *scene) hold(ctx context.Context) (*fencedlock.Lock, error) {
	lock, err := s.first.locker.Acquire(ctx, s.resource, &fencedlock.AcquireOptions{TTL: s.lease})
	if err != nil {
		return nil, err
	}
	return lock, s.first.wantAccepted(ctx, lock.Fence())
}

// takeOver lets the second actor acquire the lock, and checks that it can write. It also returns
// how long the takeover took, from the given start time until Acquire returned.
func (s *scene) takeOver(ctx context.Context, since time.Time) (*fencedlock.Lock, time.Duration, error) {
	lock, err := s.second.locker.Acquire(ctx, s.resource, nil)
	if err != nil {
		return nil, 0, err
	}
	took := rounded(time.Since(since))
	return lock, took, s.second.wantAccepted(ctx, lock.Fence())
}

// wantFencedOut resumes the older holder, and checks that it cannot write, renew its lock, or
// release the newer holder's lock.
func (s *scene) wantFencedOut(ctx context.Context, older, newer *fencedlock.Lock) error {
	if err := s.first.wantRefused(ctx, older.Fence()); err != nil {
		return err
	}
	s.toRedis.heal()
	const remedy = "make sure that every connection of the Redis address leads to the same primary"
	switch err := older.Renew(ctx); {
	case err == nil:
		return &violation{"Redis confirmed the lock to two holders", remedy}
	case !errors.Is(err, fencedlock.ErrLost):
		return err
	}
	_ = older.Release(ctx) // expected to fail with ErrLost
	err := newer.Renew(ctx)
	if errors.Is(err, fencedlock.ErrLost) {
		return &violation{"the successor lost its lock: " + err.Error(), remedy}
	}
	return err
}

// loseKeys deletes keys of the resource, as a restart or a failover of Redis can.
func (s *scene) loseKeys(ctx context.Context, keys ...string) error {
	deleted, err := s.deleteKeys(ctx, len(s.director.clients)/2+1, keys)
	if err == nil && deleted == 0 {
		return errors.New("no key was there to delete: " + keys[0])
	}
	return err
}

// claimAhead claims a fence ID higher than any that Redis will issue during this scenario. IDs are
// timestamps, so it picks a time after the scenario's deadline.
func (s *scene) claimAhead(ctx context.Context, of fencedstore.Fence) (fencedstore.Fence, error) {
	ahead := fencedstore.Fence{Resource: s.resource, Holder: fencedstore.NewHolder(), ID: of.ID + stepTimeout.Microseconds()}
	return ahead, s.first.store.Claim(ctx, ahead)
}

func passed(took time.Duration, text string) Event {
	return Event{Outcome: Passed, Text: text, TookMS: took.Milliseconds()}
}
