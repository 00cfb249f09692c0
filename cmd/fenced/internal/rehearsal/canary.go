package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/refusals"
	"github.com/fenced-go/fenced/internal/retry"
)

const canaryWritesEvery = time.Second

// canary holds a lock as a service does, and takes it again after a loss.
type canary struct {
	w         *watch
	shard     shard
	recovered chan time.Time // receives the start time of each outage once that outage is over
	acquired  time.Time
	lock      *fencedlock.Lock
	losses    int
	// pauseLosses counts how often the lock was lost because this process was suspended.
	pauseLosses int
}

func (c *canary) acquire(ctx context.Context) (err error) {
	c.lock, err = c.w.locker.Acquire(ctx, c.shard.canary, nil)
	c.acquired = time.Now()
	return err
}

func (c *canary) run(ctx context.Context) {
	for {
		c.hold(ctx)
		if ctx.Err() != nil {
			return
		}
		_ = c.lock.Release(ctx)
		for c.acquire(ctx) != nil {
			if !retry.Wait(ctx, retryPause) {
				return
			}
		}
		c.report("lock-acquired", Info, "the canary lock is held again")
	}
}

// hold returns when the lock or its claim is lost, or ctx has ended.
func (c *canary) hold(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.lock.Done():
			c.noteLoss()
			return
		case since := <-c.recovered:
			if c.acquired.Before(since) && c.lock.Renew(ctx) == nil {
				c.report("lock-survived", Info, "the canary lock has survived")
			}
		case <-time.After(canaryWritesEvery):
			if refusals.Is(c.w.verify(ctx, c.lock.Fence())) {
				return
			}
		}
	}
}

// finish renews the lock one last time, and records a loss if the lock is gone. It returns an error
// only if the renewal fails for another reason. Call it after run has returned.
func (c *canary) finish(ctx context.Context) error {
	if c.lock == nil { // the lock was lost earlier, and not acquired again
		return nil
	}
	err := c.lock.Renew(ctx)
	if errors.Is(err, fencedlock.ErrLost) {
		c.noteLoss()
		return nil
	}
	return err
}

func (c *canary) noteLoss() {
	c.losses++
	if resumed, _ := c.w.pauses.check(); resumed.After(c.acquired) && time.Since(resumed) < minSilenceLimit {
		c.pauseLosses++
	}
	if lost, ok := errors.AsType[*fencedlock.LostError](c.lock.Err()); ok {
		c.report("lock-lost", Warning, fmt.Sprintf("the canary lock was lost: %v", lost.Reason))
	}
	c.lock = nil
}

func (c *canary) report(name string, outcome Outcome, text string) {
	c.w.report(Event{Name: name, Outcome: outcome, Subject: c.shard.subject, Text: c.shard.subject + ": " + text})
}

// verify tests whether the store still has f's claim, by making a guarded write. It reports an
// event if the claim is lost, or if somebody has raised the mark.
//
// f must be the last fence that we have successfully claimed for its resource.
func (w *watch) verify(ctx context.Context, f fencedstore.Fence) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	err := w.store.write(ctx, f)
	switch {
	case errors.Is(err, fencedstore.ErrNotClaimed):
		w.lostClaims.Add(1)
		w.report(Event{
			Name: "claim-lost", Outcome: Failed, Subject: "Postgres",
			Text: fmt.Sprintf("Postgres: the confirmed claim of %v is gone, so older holders can write again", f),
		})
	case refusals.Is(err):
		w.marksRaised.Store(true)
		w.report(Event{Name: "mark-raised", Outcome: Info, Subject: "Postgres", Text: fmt.Sprintf("Postgres: the mark was raised above %v", f)})
	}
	return err
}

const (
	probeEvery   = 100 * time.Millisecond
	probeTimeout = 2 * time.Second
	// probeTTL is the TTL of the lock that [redisProbe] renews. It is so long that the lock should
	// not expire during an outage. If the lock disappears anyway, Redis has lost data.
	probeTTL = 10 * time.Minute
)

// redisProbe detects Redis outages by frequently renewing a lock of its own.
//
// It must not renew the lock whose survival we test. With extra renewals, that lock could survive
// an outage that a real service's lock would not.
type redisProbe struct {
	locker *fencedlock.Locker
	name   string
	ttl    time.Duration
	// onDataLoss is called when Redis has lost the lock within its lease.
	onDataLoss func()
	lock       *fencedlock.Lock
}

func (p *redisProbe) probe(ctx context.Context) error {
	if left := p.lock.Remaining(); left > 0 {
		expiry := time.Now().Add(left)
		err := p.lock.Renew(ctx)
		if !errors.Is(err, fencedlock.ErrLost) {
			return err
		}
		if time.Now().Before(expiry) {
			p.onDataLoss()
		}
	}
	var err error
	p.lock, err = p.locker.TryAcquire(ctx, p.name, &fencedlock.AcquireOptions{TTL: p.ttl, Stores: []fencedstore.Claimer{}})
	if errors.Is(err, fencedlock.ErrHeld) { // an earlier probe still holds the lock, and Redis works
		return nil
	}
	return err
}

const jobEvery = 200 * time.Millisecond

// jobLoop runs small guarded jobs, one at a time, to detect claims that a failover has lost. Only
// recent claims are at risk, so each job makes a fresh claim, and the next job checks that the
// claim still exists.
type jobLoop struct {
	w        *watch
	names    []string
	outages  *outageTracker
	previous fencedstore.Fence // the previous job's fence; zero if there is no claim to verify
	nextName int
	done     int
}

func (j *jobLoop) run(ctx context.Context) {
	for retry.Wait(ctx, jobEvery) {
		began := time.Now()
		// Use TryAcquire, because Acquire would retry and hide the cause of an outage. ErrHeld is
		// not an outage: it means that an earlier job's release was lost.
		if err := j.runOne(ctx, j.w.locker.TryAcquire); ctx.Err() == nil && !errors.Is(err, fencedlock.ErrHeld) {
			j.outages.observe(began, err)
		}
	}
}

type acquireFunc func(context.Context, string, *fencedlock.AcquireOptions) (*fencedlock.Lock, error)

func (j *jobLoop) runOne(ctx context.Context, acquire acquireFunc) error {
	// Use a short lease, so that a lost release does not block later jobs for long.
	lock, err := acquire(ctx, j.names[j.nextName%len(j.names)], &fencedlock.AcquireOptions{TTL: j.w.lease})
	if err != nil {
		return err
	}
	defer func() { _ = lock.Release(ctx) }()
	if err := j.verifyPrevious(ctx); err != nil {
		return err
	}
	j.previous = lock.Fence()
	// Give the next job a different resource, or its claim would overwrite the one that it must
	// check.
	j.nextName++
	if err = j.w.verify(ctx, lock.Fence()); err == nil {
		j.done++
	} else if refusals.Is(err) {
		j.previous = fencedstore.Fence{}
	}
	return err
}

// verifyPrevious checks that the store still has the previous job's claim. It returns an error only
// if the check itself fails. A lost claim is reported as an event.
func (j *jobLoop) verifyPrevious(ctx context.Context) error {
	if j.previous == (fencedstore.Fence{}) {
		return nil
	}
	err := j.w.verify(ctx, j.previous)
	if refusals.Is(err) {
		j.previous = fencedstore.Fence{}
		return nil
	}
	return err
}
