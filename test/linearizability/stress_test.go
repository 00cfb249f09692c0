package linearizability_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/model"
)

// servers are the Redis nodes of one lock, with the faults to inject into them.
type servers struct {
	nodes  []*testenv.Redis
	clocks []*testenv.Clock
	rnd    *rand.Rand
	faults []fault
}

func newServers(t *testing.T, n int) *servers {
	t.Helper()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	s := &servers{rnd: rand.New(rand.NewPCG(seed, 0)), faults: slices.Concat(keepingFaults, losingFaults)}
	for range n {
		clock := testenv.NewClock(t)
		s.clocks = append(s.clocks, clock)
		s.nodes = append(s.nodes, testenv.NewRedisWithClock(t, clock))
	}
	return s
}

// farthest is the maximum network delay between a Locker and a server.
const farthest = 10 * time.Millisecond

// open returns a Locker with a random delay to each server, so that concurrent requests reach the
// servers in different orders.
func (s *servers) open(t *testing.T, stores []fencedstore.Claimer) *fencedlock.Locker {
	t.Helper()
	var addrs []string
	for _, r := range s.nodes {
		way, err := testenv.NewProxy(r.Addr())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = way.Close() })
		way.Delay(time.Duration(s.rnd.Int64N(int64(farthest))))
		addrs = append(addrs, way.Addr())
	}
	return newLocker(t, addrs, stores)
}

// fault disrupts one server until undo is called.
type fault struct {
	name string
	do   func(t *testing.T, r *testenv.Redis, c *testenv.Clock)
	undo func(t *testing.T, r *testenv.Redis, c *testenv.Clock)
}

// keepingFaults are the faults that leave a server's data intact.
var keepingFaults = []fault{
	{
		"frozen",
		func(t *testing.T, r *testenv.Redis, _ *testenv.Clock) { t.Helper(); r.Pause(t) },
		func(t *testing.T, r *testenv.Redis, _ *testenv.Clock) { t.Helper(); r.Resume(t) },
	},
	{
		"cut off",
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.Cut() },
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.Heal() },
	},
	{
		"heard by nobody",
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.CutReplies() },
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.Reset(); r.Proxy.Heal() },
	},
	{
		"slow",
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.Delay(20 * time.Millisecond) },
		func(_ *testing.T, r *testenv.Redis, _ *testenv.Clock) { r.Proxy.Heal() },
	},
	{
		"ahead by ten minutes",
		func(t *testing.T, _ *testenv.Redis, c *testenv.Clock) { t.Helper(); c.Set(t, 10*time.Minute) },
		func(t *testing.T, _ *testenv.Redis, c *testenv.Clock) { t.Helper(); c.Set(t, 0) },
	},
	{
		"behind by ten minutes",
		func(t *testing.T, _ *testenv.Redis, c *testenv.Clock) { t.Helper(); c.Set(t, -10*time.Minute) },
		func(t *testing.T, _ *testenv.Redis, c *testenv.Clock) { t.Helper(); c.Set(t, 0) },
	},
}

var losingFaults = []fault{{
	"dead, then empty",
	func(t *testing.T, r *testenv.Redis, _ *testenv.Clock) { t.Helper(); r.Kill(t) },
	func(t *testing.T, r *testenv.Redis, _ *testenv.Clock) { t.Helper(); r.Start(t) },
}}

// harm injects random faults into 1 to n servers, and undoes them when until() returns.
func (s *servers) harm(t *testing.T, n int, until func()) {
	t.Helper()
	var undo []func()
	var what []string
	for _, i := range s.rnd.Perm(len(s.nodes))[:1+s.rnd.IntN(n)] {
		f := s.faults[s.rnd.IntN(len(s.faults))]
		what = append(what, fmt.Sprintf("%d %s", i, f.name))
		f.do(t, s.nodes[i], s.clocks[i])
		undo = append(undo, func() { f.undo(t, s.nodes[i], s.clocks[i]) })
	}
	t.Logf("servers: %v", what)
	until()
	for _, u := range undo {
		u()
	}
}

func (s *servers) forget(t *testing.T) {
	t.Helper()
	for _, r := range s.nodes {
		r.Do(t, "FLUSHALL")
	}
}

// episodes runs f once, or repeatedly for the duration in FENCED_TEST_SOAK.
func episodes(t *testing.T, f func(resource string)) {
	t.Helper()
	length := testenv.Soak(t, 0)
	began := time.Now()
	for i := 0; i == 0 || time.Since(began) < length; i++ {
		f(fmt.Sprintf("r%d", i))
	}
}

// rounds is how many times faults are injected while clients compete for one resource.
const rounds = 5

// The lock has no store here. A store would refuse a duplicate or low fence, and so hide the bug.
func TestFencesOfAQuorumAreUniqueAndRiseWhileAMinorityFails(t *testing.T) {
	t.Parallel()
	s := newServers(t, 5)
	episodes(t, s.contestFences(t))
}

// Callers normally propose a fence based on their clock. Here the servers' counters are an hour
// ahead, so callers use the counters instead, and often propose the same fence.
func TestFencesOfAQuorumAreUniqueAndRiseWithClocksFarBehind(t *testing.T) {
	t.Parallel()
	s := newServers(t, 5)
	// Leave out the faults that lose data. After a loss, fences may come from the clocks, which are
	// an hour behind here.
	s.faults = keepingFaults
	contest := s.contestFences(t)
	episodes(t, func(resource string) {
		ahead := strconv.FormatInt(time.Now().Add(time.Hour).UnixMicro(), 10)
		for _, r := range s.nodes {
			r.Do(t, "SET", "fenced:{"+resource+"}:fence", ahead)
		}
		contest(resource)
	})
}

// contestFences returns a function that lets clients compete for a lock during faults, without a
// store. It then checks that their fences were unique and increasing.
func (s *servers) contestFences(t *testing.T) func(resource string) {
	t.Helper()
	return func(resource string) {
		c := startContest(t, resource, nil, s.open)
		for range rounds {
			s.harm(t, 2, func() { c.goesOn(t) })
			c.goesOn(t)
		}
		c.end()
		c.checkTenures(t)
		t.Logf("%d tenures", len(c.tenures))
	}
}

func TestQuorumAndStoreAreLinearizable(t *testing.T) {
	t.Parallel()
	linearizable(t, 5, func(t *testing.T, s *servers, c *contest) {
		t.Helper()
		s.harm(t, 2, func() { c.goesOn(t) })
		s.forget(t)
	})
}

// If the only Redis is down, no caller can make progress. So each fault ends after one TTL, without
// waiting for the callers.
func TestRedisAndStoreAreLinearizable(t *testing.T) {
	t.Parallel()
	linearizable(t, 1, func(t *testing.T, s *servers, _ *contest) {
		t.Helper()
		s.harm(t, 1, func() {
			began := time.Now()
			testenv.Eventually(t, patience, "the lease has ended", func() bool { return time.Since(began) > ttl })
		})
		s.forget(t)
	})
}

func linearizable(t *testing.T, n int, harm func(t *testing.T, s *servers, c *contest)) {
	t.Helper()
	for name, open := range map[string]func(t *testing.T) variable{"memory": newMemVariable, "Postgres": newPGVariable} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServers(t, n)
			episodes(t, func(resource string) {
				c := startContest(t, resource, open(t), s.open)
				for range rounds {
					harm(t, s, c)
					c.goesOn(t)
				}
				c.end()
				c.comeBack(t)
				c.check(t)
				c.refusesForgeries(t)
			})
		})
	}
}

// refusesForgeries tests the checker: it falsifies single results of a valid history, and expects
// each falsified history to be rejected.
func (h *history) refusesForgeries(t *testing.T) {
	t.Helper()
	for what, forge := range map[string]func(c *call) bool{
		"an accepted stale write": func(c *call) bool {
			return c.in.op == "write" && c.out.replace(stale, done)
		},
		"a refused claim of a newer fence": func(c *call) bool {
			return c.in.op == "claim" && c.out.replace(done, stale)
		},
		"a read of what was overwritten": func(c *call) bool {
			overwritten := c.in.op == "read" && c.out.value != 0
			c.out.value = 0
			return overwritten
		},
	} {
		if got := h.with(t, what, forge).linearizable(); got != porcupine.Illegal {
			t.Errorf("%s: %v, want %v", what, got, porcupine.Illegal)
		}
	}
	twice := append(slices.Clip(h.tenures), h.tenures[0])
	if model.Check(twice) == nil {
		t.Error("a fence issued twice passes")
	}
}
