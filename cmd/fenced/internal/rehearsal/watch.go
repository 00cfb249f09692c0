package rehearsal

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/retry"
)

const minSilenceLimit = time.Second

// Watch measures how locks cope with a real failover that the operator triggers. It holds a test
// lock and runs small jobs for the given length of time, or until ctx ends, and reports outages as
// they happen. At the end it reports whether the jobs, the lock and the claims survived, and
// whether the TTL was long enough. It returns the same errors as [Play].
func Watch(ctx context.Context, config Config, length time.Duration) error {
	return run(ctx, config, func(r *rehearsal, ctx context.Context) {
		w := &watch{rehearsal: r, actor: r.director, pauses: &pauseDetector{report: r.report}}
		if err := w.prepare(ctx); err == nil {
			whole, cancel := context.WithCancel(context.WithoutCancel(ctx))
			defer cancel()
			w.pauses.lastRan = time.Now()
			go w.pauses.run(whole)
			w.observe(ctx, length)
			w.summarize(whole)
		} else if ctx.Err() == nil {
			r.report(eventOf("watch", err))
		}
	})
}

type watch struct {
	*rehearsal
	*actor
	canaries []*canary
	jobs     *jobLoop
	monitors []*monitor
	pauses   *pauseDetector
	// database and primary track Postgres' outages and failovers. Both are nil without Postgres.
	database *outageTracker
	primary  *primaryTracker
	// silenceLimit is how long a server may fail to answer before that counts as an outage. It is
	// higher on a slow network.
	silenceLimit time.Duration
	// asyncReplication is non-nil if Postgres replicates asynchronously. The summary then warns
	// that a future failover can lose claims, even if none was lost during the watch.
	asyncReplication *postgres.Finding

	lostClaims  atomic.Int64
	lostData    atomic.Bool // Redis lost a lock before its lease ended
	marksRaised atomic.Bool // a higher mark made one of our fences stale, as after "fenced raise"
}

// monitor probes one server.
type monitor struct {
	*outageTracker
	probe func(context.Context) error
	// canary is the test lock on the probed Redis shard. It is nil for Postgres and for a single
	// node of a quorum.
	canary *canary
}

func (w *watch) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	shards, err := w.findShards(ctx)
	if err != nil {
		return err
	}
	w.jobs = &jobLoop{w: w, names: []string{w.scratchName(mainSuffix)}, outages: w.newOutageTracker("jobs")}
	for _, s := range shards {
		if err := w.addShard(ctx, s); err != nil {
			return err
		}
	}
	for _, client := range w.clients {
		if node, ok := client.(*redis.Client); ok && w.Quorum {
			ping := func(ctx context.Context) error { return node.Ping(ctx).Err() }
			w.monitors = append(w.monitors, &monitor{outageTracker: w.newOutageTracker("Redis node " + node.Options().Addr), probe: ping})
		}
	}
	if w.Postgres != nil {
		w.addDatabase(ctx)
		w.asyncReplication = w.store.asynchronousReplication(ctx)
	}
	began := time.Now()
	err = w.jobs.runOne(ctx, w.locker.Acquire)
	w.silenceLimit = minSilenceLimit + 2*time.Since(began)
	return err
}

func (w *watch) addShard(ctx context.Context, s shard) error {
	c := &canary{w: w, shard: s, recovered: make(chan time.Time, 1)}
	p := &redisProbe{locker: w.locker, name: s.probe, ttl: max(probeTTL, w.Lock.TTL), onDataLoss: func() {
		w.lostData.Store(true)
		c.report("data-lost", Warning, "a lock is gone although its lease had not ended")
	}}
	if w.Quorum { // a quorum Locker rejects a TTL above its Options.TTL
		p.ttl = w.Lock.TTL
	}
	w.canaries = append(w.canaries, c)
	w.jobs.names = append(w.jobs.names, s.job)
	probe := p.probe
	if !w.Quorum {
		probe = w.followPrimary(s, probe)
	}
	w.monitors = append(w.monitors, &monitor{outageTracker: w.newOutageTracker(s.subject), probe: probe, canary: c})
	if err := probe(ctx); err != nil {
		return err
	}
	return c.acquire(ctx)
}

// followPrimary wraps probe so that it also reports which server is the shard's primary.
func (w *watch) followPrimary(s shard, probe func(context.Context) error) func(context.Context) error {
	key := w.key(s.probe, "lock")
	w.routes.follow(key)
	single, ok := w.clients[0].(*redis.Client)
	p := &primaryTracker{subject: s.subject, report: w.report, balanced: ok && single.Options().Addr != "FailoverClient"}
	return func(ctx context.Context) error {
		err := probe(ctx)
		if err == nil {
			addr := w.routes.last(key)
			p.observe(addr, addr)
		}
		return err
	}
}

func (w *watch) addDatabase(ctx context.Context) {
	w.database = w.newOutageTracker("Postgres")
	w.primary = &primaryTracker{subject: "Postgres", report: w.report}
	probe := func(ctx context.Context) error {
		started, addr, err := w.store.identify(ctx)
		if err == nil {
			w.primary.observe(started, addr)
		}
		return err
	}
	if isForbidden(probe(ctx)) {
		probe = w.store.ping
	}
	w.monitors = append(w.monitors, &monitor{outageTracker: w.database, probe: probe})
}

func (w *watch) newOutageTracker(subject string) *outageTracker {
	return &outageTracker{subject: subject, report: w.report, pauses: w.pauses}
}

func (w *watch) observe(ctx context.Context, length time.Duration) {
	ctx, cancel := context.WithCancel(ctx) // not WithTimeout: a deadline would shorten the last probes' timeouts
	defer cancel()
	time.AfterFunc(length, cancel)
	w.report(Event{Name: "watch", Outcome: Info, Text: fmt.Sprintf(
		"holding a canary lock with a TTL of %v and running jobs for %v: trigger the failover or restart now", w.Lock.TTL, length)})
	all := []*outageTracker{w.jobs.outages}
	for _, m := range w.monitors {
		all = append(all, m.outageTracker)
	}
	for _, o := range all {
		o.lastOK = time.Now()
	}
	var wg sync.WaitGroup
	wg.Go(func() { w.jobs.run(ctx) })
	for _, c := range w.canaries {
		wg.Go(func() { c.run(ctx) })
	}
	for _, m := range w.monitors {
		wg.Go(func() { m.run(ctx) })
	}
	for retry.Wait(ctx, probeEvery) {
		for _, o := range all {
			o.checkSilence(w.silenceLimit)
		}
	}
	wg.Wait()
}

func (m *monitor) run(ctx context.Context) {
	for retry.Wait(ctx, probeEvery) {
		began := time.Now()
		attempt, cancel := context.WithTimeout(ctx, probeTimeout)
		err := m.probe(attempt)
		cancel()
		if ctx.Err() != nil {
			return
		}
		since, recovered := m.observe(began, err)
		if recovered && m.canary != nil {
			select {
			case m.canary.recovered <- since:
			default:
			}
		}
	}
}
