package rehearsal

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/refusal"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const jobEvery = 200 * time.Millisecond

// jobs runs small guarded jobs, one at a time. A lagging standby lacks only the newest claims, and a new
// claim on the same name would hide that. So the jobs take turns among two or more names, and each
// verifies the claim of the one before, after its own.
type jobs struct {
	w        *watch
	names    []string
	outages  *outages
	previous fencedstore.Fence // zero if there is nothing to verify
	turn     int
	done     int
}

func (j *jobs) run(ctx context.Context) {
	for sleep(ctx, jobEvery) {
		began := time.Now()
		// Acquire would keep the cause of an outage to itself. A lock that is held has lost its release.
		if err := j.runOne(ctx, j.w.locker.TryAcquire); ctx.Err() == nil && !errors.Is(err, fencedlock.ErrHeld) {
			j.outages.observe(began, err)
		}
	}
}

type acquireFunc func(context.Context, string, *fencedlock.AcquireOptions) (*fencedlock.Lock, error)

func (j *jobs) runOne(ctx context.Context, acquire acquireFunc) error {
	// The lease is short because a release can be lost.
	lock, err := acquire(ctx, j.names[j.turn%len(j.names)], &fencedlock.AcquireOptions{TTL: j.w.lease})
	if err != nil {
		return err
	}
	defer func() { _ = lock.Release(ctx) }()
	if err := j.verifyPrevious(ctx); err != nil {
		return err
	}
	j.previous = lock.Fence()
	j.turn++
	if err = j.w.verify(ctx, lock.Fence()); err == nil {
		j.done++
	} else if refusal.Is(err) {
		j.previous = fencedstore.Fence{}
	}
	return err
}

// verifyPrevious returns an error if the store gave no verdict.
func (j *jobs) verifyPrevious(ctx context.Context) error {
	if j.previous == (fencedstore.Fence{}) {
		return nil
	}
	err := j.w.verify(ctx, j.previous)
	if refusal.Is(err) {
		j.previous = fencedstore.Fence{}
		return nil
	}
	return err
}
