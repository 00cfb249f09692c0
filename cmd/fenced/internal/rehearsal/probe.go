package rehearsal

import (
	"context"
	"errors"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

const (
	probeEvery   = 100 * time.Millisecond
	probeTimeout = 2 * time.Second
	// probeTTL outlasts an outage, and so shows whether a longer TTL would have kept the canary.
	probeTTL = 10 * time.Minute
)

// redisProbe renews a lock of its own to see whether renewals work. The canary cannot do that: frequent
// renewals would make it survive more than a service's lock.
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
	if errors.Is(err, fencedlock.ErrHeld) { // by an earlier probe
		return nil
	}
	return err
}
