package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/database"
	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	slowUpdateSQL  = "UPDATE account SET balance = balance + 1 FROM pg_sleep(0.1) WHERE id = 0"
	requestTimeout = time.Second
	maxReplicas    = 4
	// quietGap is the mean time between requests on the one replica that gets little traffic.
	quietGap = time.Second
)

// replica simulates one instance of the overloaded service, with its own clients.
type replica struct {
	bare, wrapped *sql.DB
	locker        *fencedlock.Locker
	peer          *redsync.Redsync
	closers       []func() error
}

// handler serves one request on r while it holds the named lock.
type handler func(r *replica, ctx context.Context, name string) error

func runOverload(ctx context.Context, p *rounds.Program) (err error) {
	var closers []func() error
	defer func() { err = errors.Join(err, rounds.CloseAll(closers)) }()
	pg, err := database.Start(ctx, fmt.Sprintf(tables, 0))
	if err != nil {
		return err
	}
	closers = append(closers, pg.Stop)
	server, err := testenv.StartRedis("--save", "", "--appendonly", "no")
	if err != nil {
		return err
	}
	closers = append(closers, server.Stop)
	replicas := make([]*replica, maxReplicas+1) // the extra replica gets little traffic
	for i := range replicas {
		replicas[i] = new(replica)
		closers = append(closers, replicas[i].close)
		if err := replicas[i].open(server.DirectAddr(), pg.DirectURL("postgres")); err != nil {
			return err
		}
	}
	job, err := fastest(func() error { return slowUpdate(ctx, replicas[0].bare) })
	if err != nil {
		return err
	}
	p.Printf("\nan overloaded name: jobs served ÷ its capacity; a job without a lock takes %v\n\n", job.Round(100*time.Microsecond))
	for _, factor := range []float64{0.5, 2, 10} {
		for _, n := range []int{1, maxReplicas} {
			o := overload{replicas: replicas[:n], factor: factor, job: job, window: rounds.Pick(p, 5*time.Second, time.Second)}
			o.compare(ctx, p)
		}
	}
	o := overload{
		replicas: replicas[:maxReplicas], quiet: replicas[maxReplicas], factor: 2, job: job,
		// The quiet replica gets only one request per second, so it takes a long window to collect
		// enough samples.
		window: rounds.Pick(p, time.Minute, 3*time.Second),
	}
	o.compareWithQuiet(ctx, p)
	return measureBesideWorkers(ctx, p, replicas)
}

func (r *replica) open(redisAddr, url string) (err error) {
	rdb := redis.NewClient(&redis.Options{Addr: redisAddr})
	r.closers = append(r.closers, rdb.Close)
	r.peer = redsync.New(redsyncpool.NewPool(rdb))
	if r.bare, err = sql.Open("pgx", url); err != nil {
		return err
	}
	r.closers = append(r.closers, r.bare.Close)
	if r.wrapped, err = postgres.OpenSQL("pgx", url, nil); err != nil {
		return err
	}
	r.closers = append(r.closers, r.wrapped.Close)
	store, err := postgres.NewSQL(r.wrapped, nil)
	if err != nil {
		return err
	}
	if r.locker, err = fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}}); err != nil {
		return err
	}
	r.closers = append(r.closers, r.locker.Close)
	return nil
}

func (r *replica) close() error { return rounds.CloseAll(r.closers) }

func slowUpdate(ctx context.Context, db *sql.DB) error {
	_, err := db.ExecContext(ctx, slowUpdateSQL)
	return err
}

func (r *replica) redsync(ctx context.Context, name string) error {
	m := r.peer.NewMutex(name)
	if err := m.LockContext(ctx); err != nil {
		return err
	}
	err := slowUpdate(ctx, r.bare)
	_, unlockErr := m.UnlockContext(context.WithoutCancel(ctx))
	return errors.Join(err, unlockErr)
}

func fencedHandler(maxWait time.Duration) handler {
	opts := &fencedlock.AcquireOptions{MaxWait: maxWait}
	return func(r *replica, ctx context.Context, name string) error {
		return r.locker.Do(ctx, name, opts, func(ctx context.Context, _ fencedstore.Fence) error { return slowUpdate(ctx, r.wrapped) })
	}
}

// overload is a scenario in which one lock gets factor times as many requests as it can serve.
type overload struct {
	replicas []*replica
	quiet    *replica // optional extra replica with little traffic
	factor   float64
	job      time.Duration // duration of one job, without locking
	window   time.Duration // length of the measurement
}

func (o overload) compare(ctx context.Context, p *rounds.Program) {
	var peer, limited, byDefault, versusPeer, versusLimited []float64
	variants := []struct {
		handle handler
		shares *[]float64
	}{
		{(*replica).redsync, &peer},
		{fencedHandler(requestTimeout / 2), &limited},
		{fencedHandler(0), &byDefault},
	}
	for round := range rounds.Pick(p, 3, 1) {
		seed := rand.Uint64()
		for _, i := range p.Perm(len(variants)) {
			v := variants[i]
			*v.shares = append(*v.shares, o.serve(ctx, seed, v.handle).capacity)
		}
		versusPeer = append(versusPeer, byDefault[round]/peer[round])
		versusLimited = append(versusLimited, byDefault[round]/limited[round])
	}
	p.Printf("  %3g times the capacity, Lockers: %d; redsync %.2f, maxwait %.2f, default %.2f\n", o.factor, len(o.replicas),
		rounds.SpreadOf(peer).Mid, rounds.SpreadOf(limited).Mid, rounds.SpreadOf(byDefault).Mid)
	load := fmt.Sprintf("%gx", o.factor)
	if o.factor < 1 {
		load = "half"
	}
	suffix := fmt.Sprintf("%s_%d", load, len(o.replicas))
	p.Report.AtLeast("overload_vs_redsync_"+suffix, rounds.SpreadOf(versusPeer), 1)
	p.Report.AtLeast("overload_vs_maxwait_"+suffix, rounds.SpreadOf(versusLimited), 0.9)
	if o.factor > 1 {
		p.Report.AtLeast("overload_vs_capacity_"+suffix, rounds.SpreadOf(limited), 0.95)
	}
}

// compareWithQuiet measures fairness: it compares the success rate of requests on a replica with
// little traffic with that on the busy replicas.
func (o overload) compareWithQuiet(ctx context.Context, p *rounds.Program) {
	brief := o // redsync gets a shorter run, because we only need its throughput
	brief.window /= 4
	variants := []struct {
		load   overload
		handle handler
	}{
		{brief, (*replica).redsync},
		{o, fencedHandler(requestTimeout / 2)},
	}
	var busy, quiet, fairness, versus []float64
	for range rounds.Pick(p, 3, 1) {
		seed := rand.Uint64()
		results := make([]shares, len(variants))
		for _, i := range p.Perm(len(variants)) {
			v := variants[i]
			results[i] = v.load.serve(ctx, seed, v.handle)
		}
		peer, ours := results[0], results[1]
		busy = append(busy, ours.busy)
		quiet = append(quiet, ours.quiet)
		fairness = append(fairness, ours.quiet/ours.busy)
		versus = append(versus, ours.capacity/peer.capacity)
	}
	p.Printf("  with a quiet replica, requests served ÷ sent: busy %.2f, quiet %.2f\n", rounds.SpreadOf(busy).Mid, rounds.SpreadOf(quiet).Mid)
	if !p.Quick { // a quick run has too few requests to judge fairness
		p.Report.AtLeast("overload_quiet_vs_busy", rounds.SpreadOf(fairness), 0.8)
	}
	p.Report.AtLeast("overload_vs_redsync_quiet", rounds.SpreadOf(versus), 1)
}

type shares struct {
	capacity    float64 // fraction of the measured time that was spent on successful jobs
	busy, quiet float64 // fraction of requests served, on the busy replicas and the quiet one
}

// serve sends the scenario's requests to handle(), and measures how many succeed.
func (o overload) serve(ctx context.Context, seed uint64, handle handler) shares {
	name := fmt.Sprint("hot/", rand.Uint64())
	// Start measuring after a warm-up, in which the queue for the lock fills.
	from := time.Now().Add(requestTimeout)
	end := from.Add(o.window + o.job)
	var useful atomic.Int64
	request := func(r *replica) (served bool) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		if handle(r, ctx, name) != nil {
			return false
		}
		done := time.Since(from)
		overlap := min(done, o.window) - max(done-o.job, 0)
		useful.Add(int64(max(overlap, 0)))
		return true
	}
	var result shares
	var wg sync.WaitGroup
	if o.quiet != nil {
		quiet := arrivals{replicas: []*replica{o.quiet}, from: from, end: end, meanGap: quietGap, seed: seed + 1}
		wg.Go(func() { result.quiet = quiet.send(ctx, request) })
	}
	busy := arrivals{replicas: o.replicas, from: time.Now(), end: end, meanGap: time.Duration(float64(o.job) / o.factor), seed: seed}
	result.busy = busy.send(ctx, request)
	wg.Wait()
	result.capacity = float64(useful.Load()) / float64(o.window)
	return result
}

type arrivals struct {
	replicas  []*replica
	from, end time.Time
	meanGap   time.Duration
	seed      uint64
}

// send returns the fraction of its requests that were served. Requests overlap: a slow one does not
// delay the next.
func (a arrivals) send(ctx context.Context, request func(*replica) (served bool)) float64 {
	random := rand.New(rand.NewPCG(a.seed, 0))
	sent := 0
	var served atomic.Int64
	var wg sync.WaitGroup
	for next := a.from; next.Before(a.end) && ctx.Err() == nil; sent++ {
		time.Sleep(time.Until(next))
		r := a.replicas[random.IntN(len(a.replicas))]
		wg.Go(func() {
			if request(r) {
				served.Add(1)
			}
		})
		next = next.Add(time.Duration(random.ExpFloat64() * float64(a.meanGap)))
	}
	wg.Wait()
	return float64(served.Load()) / float64(sent)
}
