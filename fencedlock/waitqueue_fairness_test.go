package fencedlock

import (
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
)

const (
	trafficLength = 30 * time.Second
	// trafficCapacity is how many calls a second the locks can serve in total.
	trafficCapacity = 20
)

// traffic simulates service replicas that send calls with MaxWait at random times.
type traffic struct {
	replicas  int
	perSecond float64 // of all replicas together
}

// run sends the traffic as DoAny calls for the named resources. It returns the number and the
// fraction of calls that got a lock.
func (c traffic) run(t *testing.T, d deployment, job time.Duration, names ...string) (served, share float64) {
	t.Helper()
	random := rand.New(rand.NewPCG(1, uint64(c.perSecond)))
	lockers := make([]*Locker, c.replicas)
	for i := range lockers {
		lockers[i] = d.locker(t, Options{MaxWait: maxWait})
	}
	var sent float64
	var done atomic.Int64
	var wg sync.WaitGroup
	for began := time.Now(); time.Since(began) < trafficLength; sent++ {
		l := lockers[random.IntN(len(lockers))]
		wg.Go(func() {
			err := l.DoAny(t.Context(), names, nil, workFor(job))
			if err == nil {
				done.Add(1)
			} else if !errors.Is(err, ErrHeld) {
				t.Error(err)
			}
		})
		pass(time.Duration(random.ExpFloat64() / c.perSecond * float64(time.Second)))
	}
	wg.Wait()
	served = float64(done.Load())
	return served, served / sent
}

func (d deployment) onLocalNetwork() deployment {
	d.each(func(m *backendtest.Memory) {
		m.Delay(func(*backendtest.Call) time.Duration { return 300 * time.Microsecond })
	})
	return d
}

func TestMaxWaitStarvesNoQuietReplica(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		nodes int
		busy  traffic
		names []string
	}{
		"four busy replicas":   {1, traffic{4, 40}, []string{"r"}},
		"twelve busy replicas": {1, traffic{12, 120}, []string{"r"}},
		"a quorum":             {3, traffic{4, 40}, []string{"r"}},
		"slots":                {1, traffic{8, 80}, []string{"r", "s"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := deployment(fakeQuorum(c.nodes)).onLocalNetwork()
				job := time.Duration(len(c.names)) * time.Second / trafficCapacity
				var busy, busyShare float64
				var wg sync.WaitGroup
				wg.Go(func() { busy, busyShare = c.busy.run(t, d, job, c.names...) })
				quiet, quietShare := traffic{8, 4}.run(t, d, job, c.names...)
				wg.Wait()
				t.Logf("served: %.2f of the busy replicas' calls, and %.2f of the quiet ones'", busyShare, quietShare)
				if quietShare < 0.8*busyShare {
					t.Error("the quiet replicas starve")
				}
				if capacity := trafficCapacity * trafficLength.Seconds(); busy+quiet < 0.95*capacity {
					t.Errorf("%v calls were served, of a capacity of %v", busy+quiet, capacity)
				}
			})
		})
	}
}

// An overloaded Locker's callers keep running out of MaxWait. The Locker must keep its place in
// Redis' queue when they do, or it would never get the lock.
func TestMaxWaitStarvesNoBusyReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(1)).onLocalNetwork()
		for range 3 {
			_, stop := loopJobs(t, d.locker(t, Options{}), "r", time.Second/trafficCapacity)
			defer stop()
		}
		served, _ := traffic{1, 40}.run(t, d, time.Second/trafficCapacity, "r")
		if capacity := trafficCapacity * trafficLength.Seconds(); served < capacity/4 {
			t.Errorf("one of four replicas got %v of %v turns, want at least a quarter", served, capacity)
		}
	})
}

func TestMaxWaitServesHandlersBesideWorkersWithoutALimit(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		workers int // for each name
		names   []string
		want    float64
	}{
		"a queue that is shorter than MaxWait": {1, []string{"r"}, 0.95},
		"a queue that is a little longer":      {2, []string{"r"}, 0.6},
		"a queue that is twice as long":        {3, []string{"r"}, 0.35},
		"slots with longer queues":             {3, []string{"r", "s"}, 0.03},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := deployment(fakeQuorum(1)).onLocalNetwork()
				for _, resource := range slices.Repeat(c.names, c.workers) {
					_, stop := loopJobs(t, d.locker(t, Options{}), resource, 350*time.Millisecond)
					defer stop()
				}
				_, share := traffic{1, 10}.run(t, d, 20*time.Millisecond, c.names...)
				if share < c.want {
					t.Errorf("%.2f of the calls were served, want %v or more", share, c.want)
				}
			})
		})
	}
}

// A round is the time in which each waiting Locker gets the lock once. As docs/runbook.md says,
// callers can starve if their MaxWait is shorter than a round.
func TestQuietHandlersAreServedIfMaxWaitOutlastsARound(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		lockers, workers int // workers for each Locker
		job, maxWait     time.Duration
		starves          bool
	}{
		"a round is longer than MaxWait":       {lockers: 3, workers: 1, job: 350 * ms, maxWait: 500 * ms, starves: true},
		"a longer MaxWait":                     {lockers: 3, workers: 1, job: 350 * ms, maxWait: 1500 * ms},
		"shorter jobs":                         {lockers: 3, workers: 1, job: 150 * ms, maxWait: 500 * ms},
		"fewer workers":                        {lockers: 1, workers: 1, job: 350 * ms, maxWait: 500 * ms},
		"a turn of several workers":            {lockers: 3, workers: 4, job: 150 * ms, maxWait: 500 * ms, starves: true},
		"a MaxWait for the turns of 3 Lockers": {lockers: 3, workers: 4, job: 150 * ms, maxWait: 3 * (500 + 150) * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := deployment(fakeQuorum(1)).onLocalNetwork()
				for range c.lockers {
					l := d.locker(t, Options{})
					for range c.workers {
						_, stop := loopJobs(t, l, "r", c.job)
						defer stop()
					}
				}
				handlers := d.locker(t, Options{MaxWait: c.maxWait})
				const calls = 60
				served := callEachSecond(t, handlers, calls)
				t.Logf("%d of %d calls were served", served, calls)
				if (c.starves && served > calls/4) || (!c.starves && served < calls) {
					t.Errorf("the manual says that the handlers starve: %v", c.starves)
				}
			})
		})
	}
}

func callEachSecond(t *testing.T, l *Locker, calls int) int {
	t.Helper()
	var served atomic.Int64
	var wg sync.WaitGroup
	for range calls {
		pass(time.Second)
		wg.Go(func() {
			err := l.Do(t.Context(), "r", nil, workFor(20*time.Millisecond))
			if err == nil {
				served.Add(1)
			} else if !errors.Is(err, ErrHeld) {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return int(served.Load())
}

func TestTurnsStayShortWhileALockerThatHasRejectedACallHasWaiters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const job = 100 * time.Millisecond
		d := deployment(fakeQuorum(1)).onLocalNetwork()
		busy := d.locker(t, Options{MaxWait: time.Minute})
		for range 3 {
			_, stop := loopJobs(t, busy, "r", job)
			defer stop()
		}
		rivalJobs, stop := loopJobs(t, d.locker(t, Options{}), "r", job)
		defer stop()
		pass(trafficLength)
		before := rivalJobs.Load()

		if err := busy.Do(t.Context(), "r", &AcquireOptions{MaxWait: job / 10}, noWork); !errors.Is(err, ErrHeld) {
			t.Fatalf("got %v, want ErrHeld", err)
		}
		pass(trafficLength)
		if after := rivalJobs.Load() - before; after < before*3/2 {
			t.Errorf("the rival had %d jobs before the rejection, and %d after it", before, after)
		}
	})
}

func TestCancelledWaiterLeavesItsPlaceToACallWithMaxWait(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.occupy(t, "r", maxWait/2)
		own := d.locker(t, Options{MaxWait: maxWait})
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { _ = own.Do(expiringIn(t, maxWait/4), "r", nil, noWork) })
		pass(10 * time.Millisecond)
		wg.Go(func() {
			if err := own.Do(t.Context(), "r", nil, noWork); err != nil {
				t.Errorf("a later call has overtaken: %v", err)
			}
		})
		pass(10 * time.Millisecond)
		if err := d.locker(t, Options{}).Do(t.Context(), "r", nil, workFor(time.Second)); err != nil {
			t.Error(err)
		}
	})
}
