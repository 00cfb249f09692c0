package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
)

const heldLocks = 10_000

type heldReport struct {
	CPU        time.Duration // CPU time of the worker
	Server     time.Duration // CPU time of Redis
	Commands   int64
	For        time.Duration
	Goroutines int
	Memory     int64 // resident memory of the worker, in bytes
	Lost       int64
}

// held measures the cost of renewing many locks. It compares fencedlock's single renewal scheduler
// with the usual hand-written approach: one goroutine and ticker per lock.
func held(ctx context.Context, p *rounds.Program, addr string) error {
	found := map[string][]heldReport{}
	ways := []string{"fenced", "goroutine each"}
	for range rounds.Pick(p, 3, 1) {
		for _, i := range p.Perm(len(ways)) {
			r, err := holdIn(ctx, addr, ways[i], rounds.Pick(p, 30*time.Second, ttl/3))
			if err != nil {
				return fmt.Errorf("hold, %s: %w", ways[i], err)
			}
			found[ways[i]] = append(found[ways[i]], r)
		}
	}
	ours, theirs := found[ways[0]], found[ways[1]]
	ratios := heldFigures(ours, heldCPU)
	for i, under := range heldFigures(theirs, heldCPU) {
		ratios[i] /= under
	}
	p.Report.AtMost("held_cpu_vs_goroutine_each", rounds.SpreadOf(ratios), 0.35)
	p.Report.AtMost("held_goroutines", rounds.SpreadOf(heldFigures(ours, func(r heldReport) float64 { return float64(r.Goroutines) })), 50)
	p.Report.AtMost("held_lost", rounds.SpreadOf(heldFigures(ours, func(r heldReport) float64 { return float64(r.Lost) })), 0)
	return writeHeld(p, ways, found)
}

func heldFigures(list []heldReport, f func(heldReport) float64) []float64 {
	var v []float64
	for _, r := range list {
		v = append(v, f(r))
	}
	return v
}

func writeHeld(p *rounds.Program, ways []string, found map[string][]heldReport) error {
	p.Printf("\n%d locks held by one process, renewed every %v: medians of %d rounds\n\n", heldLocks, (ttl / 3).Round(time.Millisecond), len(found[ways[0]]))
	t := tabwriter.NewWriter(p, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprint(t, "CPU ms/s\tof Redis\tcommands/s\tgoroutines\tresident MB\tlost\t \n")
	for _, way := range ways {
		mid := func(f func(heldReport) float64) float64 { return rounds.SpreadOf(heldFigures(found[way], f)).Mid }
		_, _ = fmt.Fprintf(t, "%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t%.0f\t %s\n",
			mid(func(r heldReport) float64 { return 1e3 * r.CPU.Seconds() / r.For.Seconds() }),
			mid(func(r heldReport) float64 { return 1e3 * r.Server.Seconds() / r.For.Seconds() }),
			mid(func(r heldReport) float64 { return float64(r.Commands) / r.For.Seconds() }),
			mid(func(r heldReport) float64 { return float64(r.Goroutines) }),
			mid(func(r heldReport) float64 { return float64(r.Memory) / 1e6 }),
			mid(func(r heldReport) float64 { return float64(r.Lost) }), way)
	}
	return t.Flush()
}

// heldCPU returns the CPU seconds per renewal command, for the client and Redis together. Total CPU
// time would be noisier, because the number of renewals varies between runs.
func heldCPU(r heldReport) float64 { return (r.CPU + r.Server).Seconds() / float64(r.Commands) }

func holdIn(ctx context.Context, addr, way string, length time.Duration) (h heldReport, err error) {
	c, err := muster(ctx, 1)
	if err != nil {
		return h, err
	}
	defer func() { err = errors.Join(err, c.dismiss()) }()
	r, err := c.obey(order{Op: "hold", Lock: way, Addr: addr, Name: "held:" + way, Waiters: heldLocks, For: length})
	if err != nil {
		return h, err
	}
	return r[0].Held, nil
}

// holdMany runs in a worker process. Here o.Waiters is the number of locks to hold.
func holdMany(ctx context.Context, o order) (report, error) {
	w := &wire{}
	rdb := counted(o.Addr, w)
	defer func() { _ = rdb.Close() }()
	var lost atomic.Int64
	take, end := holdEach(ctx, rdb, &lost)
	if o.Lock == "fenced" {
		l, err := fencedlock.New(rdb, &fencedlock.Options{TTL: ttl, Hooks: &fencedlock.Hooks{
			Lost: func(_ context.Context, err *fencedlock.LostError) {
				if err.Reason != fencedlock.Closed {
					lost.Add(1)
				}
			},
		}})
		if err != nil {
			return report{}, err
		}
		var locks sync.Map // fencedlock warns of a lock that the program has dropped
		defer runtime.KeepAlive(&locks)
		take = func(ctx context.Context, name string) error {
			lock, err := l.Acquire(ctx, name, nil)
			locks.Store(name, lock)
			return err
		}
		end = func() { _ = l.Close() }
	}
	defer end()
	if err := takeAll(ctx, o, take); err != nil {
		return report{}, err
	}
	time.Sleep(ttl / 3) // wait until renewals have begun
	h := heldReport{For: o.For}
	sent, cpu, server := w.sent.Load(), cpuTime(), serverCPU(ctx, rdb)
	time.Sleep(o.For)
	h.Commands, h.CPU = w.sent.Load()-sent, cpuTime()-cpu
	h.Server = serverCPU(ctx, rdb) - server
	h.Goroutines, h.Memory, h.Lost = runtime.NumGoroutine(), resident(), lost.Load()
	return report{Held: h}, nil
}

func takeAll(ctx context.Context, o order, take func(context.Context, string) error) error {
	errs := make([]error, 32)
	var next atomic.Int64
	var wg sync.WaitGroup
	for w := range errs {
		wg.Go(func() {
			for errs[w] == nil {
				i := int(next.Add(1))
				if i > o.Waiters {
					return
				}
				errs[w] = take(ctx, o.Name+":"+strconv.Itoa(i))
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// holdEach is the baseline with one renewal goroutine per lock. take() acquires a lock. end() stops
// all renewals and empties Redis.
func holdEach(ctx context.Context, rdb *redis.Client, lost *atomic.Int64) (take func(context.Context, string) error, end func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	return func(_ context.Context, name string) error {
			ok, err := rdb.SetNX(ctx, name, name, ttl).Result()
			if err == nil && !ok {
				err = errNotHeld
			}
			if err != nil {
				return err
			}
			wg.Go(func() { renewEach(ctx, rdb, name, lost) })
			return nil
		}, func() {
			cancel()
			wg.Wait()
			rdb.FlushDB(context.WithoutCancel(ctx))
		}
}

var bareRenew = redis.NewScript(`
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call('PEXPIRE', KEYS[1], ARGV[2])`)

func renewEach(ctx context.Context, rdb *redis.Client, name string, lost *atomic.Int64) {
	t := time.NewTicker(ttl / 3)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-ctx.Done():
			return
		}
		if n, err := bareRenew.Run(ctx, rdb, []string{name}, name, ttl.Milliseconds()).Int64(); err == nil && n == 0 {
			lost.Add(1)
		}
	}
}
