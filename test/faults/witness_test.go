package faults_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

const (
	witnessPrefix = "witness:"
	witnessTTL    = 20 * time.Second
	// renewWithin is how soon a Locker must renew a lock that a reachable Redis still has.
	renewWithin = 5 * time.Second
)

// witness holds a lock with a long TTL throughout a run. It must not lose the lock while Redis is
// able to renew it.
type witness struct {
	run      *faultRun
	setup    faultSetup
	resource string
	servers  []string // Redis addresses to probe

	mu        sync.Mutex
	probes    []faults.Probe
	confirmed time.Time // time of the last successful acquire or renewal
}

// startWitness starts the witness on the Redis addresses in setup, and waits until it has its lock.
func (r *faultRun) startWitness(setup faultSetup) {
	r.Helper()
	// Use the last resource: in the Cluster test, its node is the one that fails over.
	w := &witness{run: r, setup: setup, resource: r.resources[len(r.resources)-1], servers: r.dataNodes}
	if w.servers == nil {
		w.servers = setup.Redis
	}
	clients := setup.clients()
	locker, err := setup.newLocker(clients, &fencedlock.Options{
		Prefix: witnessPrefix, TTL: witnessTTL, RenewEvery: 250 * time.Millisecond, NodesPersist: setup.Quorum,
		Hooks: &fencedlock.Hooks{Renewed: func(context.Context, fencedstore.Fence, time.Duration) { w.confirm() }},
	})
	if err != nil {
		r.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() { _ = locker.Elect(r.Context(), w.resource, nil, w.hold) })
	wg.Go(w.probe)
	r.Cleanup(func() {
		wg.Wait()
		_ = locker.Close()
		for _, c := range clients {
			_ = c.Close()
		}
	})
	r.witness = w
	w.awaitSuccess(time.Now())
}

func (w *witness) confirm() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.confirmed = time.Now()
}

// hold keeps the lock until ctx ends. Losing the lock fails the test if Redis could have renewed it
// for longer than renewWithin.
func (w *witness) hold(ctx context.Context, _ fencedstore.Fence) error {
	w.confirm()
	<-ctx.Done()
	w.mu.Lock()
	defer w.mu.Unlock()
	if d := faults.RenewableFor(w.probes, w.confirmed, time.Now()); d > renewWithin && errors.Is(context.Cause(ctx), fencedlock.ErrLost) {
		w.run.Errorf("a lock that was renewable for %v was lost: %v", d, context.Cause(ctx))
	}
	return nil
}

// awaitSuccess waits until the witness acquires or renews its lock after the given time. It returns
// how long that took.
func (w *witness) awaitSuccess(since time.Time) (took time.Duration) {
	// Allow an extra TTL: Redis may have restarted with an old lock, which must expire first.
	testenv.Eventually(w.run, witnessTTL+recoverWithin, "the witness has its lock confirmed", func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		took = w.confirmed.Sub(since)
		return took > 0
	})
	return took
}

func (w *witness) probe() {
	need := int64(1)
	if w.setup.Quorum {
		need = int64(len(w.servers)/2 + 1)
	}
	for ctx := w.run.Context(); rest(ctx, 250*time.Millisecond); {
		var found atomic.Int64
		var wg sync.WaitGroup
		for _, addr := range w.servers {
			wg.Go(func() {
				if w.isPrimaryWithLock(ctx, addr) {
					found.Add(1)
				}
			})
		}
		wg.Wait()
		w.mu.Lock()
		w.probes = append(w.probes, faults.Probe{At: time.Now(), Renewable: found.Load() >= need})
		w.mu.Unlock()
	}
}

func (w *witness) isPrimaryWithLock(ctx context.Context, addr string) bool {
	ctx, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
	defer cancel()
	c := redis.NewClient(&redis.Options{Addr: addr, Protocol: 2, DisableIdentity: true, MaxRetries: -1, ContextTimeoutEnabled: true})
	defer func() { _ = c.Close() }()
	return c.Exists(ctx, witnessPrefix+"{"+w.resource+"}:lock").Val() == 1 && strings.Contains(c.Info(ctx, "replication").Val(), "role:master")
}
