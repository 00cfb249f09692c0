package fencedlock

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// legacyPoll is the mean pause between two requests for a legacy key that is held. Its
// holder sends no wake-up.
const legacyPoll = 25 * time.Millisecond

// Legacy describes the lock that a service used before this package: redsync, bsm/redislock,
// or any other that sets one key with SET NX and an expiry. Those use other keys than a
// Locker, so by default both can hold the same name at once.
//
// With Options.Legacy every lock also takes the old key, before the stores claim, and renews,
// keeps and releases it with its own. Acquire waits for an old holder, and TryAcquire returns
// a *[HeldError] whose Legacy is true. A lock that loses its old key is lost. Set the option
// for as long as a program with the old lock may run, and remove it in a later release.
//
// An old holder has no fence and claims none. So between an old holder and a new one, a pause
// beyond the lease can do the same harm as between two old ones. docs/migrating.md has the
// steps of a rollout.
type Legacy struct {
	// Servers are the old lock's, with the same database: one client of any kind, or one for
	// each pool of redsync. A lock needs the key at a majority of them. They stay the caller's.
	Servers []redis.UniversalClient
	// Prefix is put before the name of a resource to give the old key. The default is none.
	Prefix string
}

func (o *Legacy) validate() error {
	if o == nil {
		return nil
	}
	if len(o.Servers) == 0 {
		return invalid("Options.Legacy.Servers", "is empty")
	}
	if i := slices.IndexFunc(o.Servers, func(c redis.UniversalClient) bool { return isNil(c) }); i >= 0 {
		return invalid(fmt.Sprintf("Options.Legacy.Servers[%d]", i), "is nil")
	}
	return nil
}

// withLegacy wraps b as o.Legacy asks.
func (o *Options) withLegacy(b backend.Backend) *redisnode.Legacy {
	nodes := make([]*redisnode.Node, len(o.Legacy.Servers))
	for i, rdb := range o.Legacy.Servers {
		nodes[i] = redisnode.New(rdb, o.timeouts(), redisnode.Durability{})
	}
	return redisnode.NewLegacy(b, o.Prefix, nodes, o.Legacy.Prefix)
}

// takeLegacy takes the legacy key for a lock that was granted. The lock comes first, so that
// waiters keep their order and only one of them polls.
func (a *acquisition) takeLegacy(ctx context.Context) error {
	l, k := a.locker, a.lock
	run := failureRun{began: l.now().Mono}
	for first := true; ; first = false {
		ref, err := k.lease.RequestLegacy()
		if err != nil {
			return err
		}
		sent := l.now()
		reply, failure := l.legacy.Take(l.attemptContext(ctx, first), ref, a.req.TTL)
		switch {
		case backend.IsTransient(failure):
			err = a.backOff(ctx, nil, &run, failure)
		case failure != nil:
			err = publicError("acquire", k.fence.Resource, failure)
		case reply.Status == backend.Granted:
			k.lease.HoldLegacy(sent)
			return nil
		default:
			a.setHeldError(&HeldError{Resource: k.fence.Resource, TTL: reply.Current.TTL, Legacy: true})
			if a.mode == noWait {
				return new(*a.lastHeld) // a copy: abort takes lastHeld itself to mean that nothing is held
			}
			err = l.sleep(ctx, legacyPoll/2+retry.Jitter(legacyPoll))
			run = failureRun{began: l.now().Mono}
		}
		if err != nil {
			return err
		}
	}
}
