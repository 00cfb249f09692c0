package faults_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

type harmed interface {
	Pause(tb testing.TB)
	Resume(tb testing.TB)
	Kill(tb testing.TB)
	Start(tb testing.TB)
}

// long is a fault duration that outlasts a lock's TTL.
const long = 3 * faultTTL

func processFaults(t *testing.T, lane string, s harmed) []faults.Fault {
	t.Helper()
	return []faults.Fault{
		{
			Name: "pause " + lane, Lane: lane, Longest: long,
			Begin: func() { s.Pause(t) }, End: func() { s.Resume(t) },
		},
		{
			Name: "kill " + lane, Lane: lane, Longest: long,
			Begin: func() { s.Kill(t) }, End: func() { s.Start(t) },
		},
	}
}

func containerFaults(t *testing.T, lane string, s contained) []faults.Fault {
	t.Helper()
	return []faults.Fault{{
		Name: "disconnect " + lane, Lane: lane, Longest: long,
		Begin: func() { s.Disconnect(t) }, End: func() { s.Connect(t) },
	}}
}

type contained interface {
	Disconnect(tb testing.TB)
	Connect(tb testing.TB)
}

// networkFaults returns faults that block, delay or reset the connections through p.
func networkFaults(way string, p *testenv.Proxy) []faults.Fault {
	begin := func(name string, longest time.Duration, begin func()) faults.Fault {
		return faults.Fault{Name: name + " " + way, Lane: way, Longest: longest, Begin: begin, End: p.Heal}
	}
	loseReplies := begin("lose replies on", long/6, p.CutReplies)
	loseReplies.End = func() {
		p.Reset()
		p.Heal()
	}
	return []faults.Fault{
		cutOff(way, p),
		begin("cut requests on", long, p.CutRequests),
		begin("cut replies on", long, p.CutReplies),
		begin("refuse", long, p.Refuse),
		begin("delay", long, func() { p.Delay(faultTTL / 20) }),
		begin("delay beyond leases", long, func() { p.Delay(faultTTL) }),
		begin("reset", 0, p.Reset),
		loseReplies,
	}
}

// cutOff returns a fault that blocks all traffic through p, but keeps the connections open.
func cutOff(way string, p *testenv.Proxy) faults.Fault {
	return faults.Fault{Name: "cut " + way, Lane: way, Longest: long, Begin: p.Cut, End: p.Heal}
}

// memoryFaults returns faults that make Redis lose data or run out of memory. If clock is not nil,
// it adds faults that make Redis' clock jump.
func memoryFaults(t *testing.T, lane string, r *testenv.Redis, clock *testenv.Clock, resources []string) []faults.Fault {
	t.Helper()
	set := func(name, value string) { r.Do(t, "CONFIG", "SET", name, value) }
	memory := func(policy string) {
		set("maxmemory-policy", policy)
		set("maxmemory", "1")
		_, _ = r.TryDo("SET", "junk", "1") // Redis evicts keys when it gets a write
	}
	list := []faults.Fault{
		{Name: "flush " + lane, Lane: lane, Begin: func() { r.Do(t, "FLUSHALL") }},
		{
			Name: "restart with older data " + lane, Lane: lane, Longest: long,
			Begin: func() { r.Do(t, "SAVE") },
			End:   func() { r.Kill(t); r.Start(t) },
		},
		{
			Name: "evict from " + lane, Lane: lane, Longest: long,
			Begin: func() { memory("allkeys-random") }, End: func() { set("maxmemory", "0") },
		},
		{
			Name: "fill " + lane, Lane: lane, Longest: long,
			Begin: func() { memory("noeviction") }, End: func() { set("maxmemory", "0") },
		},
		{
			Name: "forget an hour of " + lane, Lane: lane, Longest: long,
			Begin: func() { anHourAhead(t, r, resources) }, End: func() { r.Do(t, "FLUSHALL") },
		},
	}
	if clock == nil {
		return list
	}
	step := func(name string, by time.Duration) faults.Fault {
		return faults.Fault{
			Name: "step the clock " + name + " at " + lane, Lane: lane, Longest: long,
			Begin: func() { clock.Set(t, by) }, End: func() { clock.Set(t, 0) },
		}
	}
	return append(list, step("ahead", clockStep), step("back", -clockStep))
}

// clockStep is how far Redis' clock jumps. A jump back delays a lock's expiry by that much.
const clockStep = 3 * time.Second

// anHourAhead sets Redis' fence counters an hour ahead, as a client with a fast clock would. If
// Redis then loses its data, its next fences are too low for the stores.
func anHourAhead(t *testing.T, r *testenv.Redis, resources []string) {
	t.Helper()
	ahead := strconv.FormatInt(time.Now().Add(time.Hour).UnixMicro(), 10)
	for _, name := range resources {
		r.Do(t, "SET", "fenced:{"+name+"}:fence", ahead)
	}
}

// harmTogether adds faults that hit the servers of group one at a time. In a long run, the faults
// last long enough to cause occasional failovers.
func (r *faultRun) harmTogether(lane string, group []*testenv.Redis) {
	r.Helper()
	r.dataNodes = testenv.Addrs(group...)
	for i, s := range group {
		for _, f := range slices.Concat(processFaults(r.T, lane, s), networkFaults(lane, s.Proxy)) {
			f.Name += fmt.Sprint(" ", i)
			if r.length >= 30*time.Second {
				f.Longest = min(f.Longest*4, electionTime)
			}
			r.harm(f)
		}
	}
}

// electionTime is long enough for a Redis failover.
const electionTime = 4 * time.Second

// slotMoves returns a fault that migrates the cluster slot of resource to another node and back.
func slotMoves(t *testing.T, nodes []*testenv.Redis, resource string) []faults.Fault {
	t.Helper()
	slot := fmt.Sprint(nodes[0].Do(t, "CLUSTER", "KEYSLOT", "{"+resource+"}"))
	home := ownerOf(t, nodes, resource)
	away := (home + 1) % len(nodes)
	move := func(from, to int) func() {
		return func() {
			// After a recent fault, a node refuses to migrate keys for a while.
			for _, n := range nodes {
				testenv.Eventually(t, patience, "the node takes part again", func() bool {
					return strings.Contains(fmt.Sprint(n.Do(t, "CLUSTER", "INFO")), "cluster_state:ok")
				})
			}
			testenv.MoveSlot(t, nodes, slot, from, to, func(string) {})
		}
	}
	return []faults.Fault{{
		Name: "move the slot of " + resource, Lane: "redis", Longest: long,
		Begin: move(home, away), End: move(away, home),
	}}
}

// ownerOf returns the index of the cluster node that serves resource.
func ownerOf(t *testing.T, nodes []*testenv.Redis, resource string) (owner int) {
	t.Helper()
	testenv.Eventually(t, patience, "a node serves "+resource, func() bool {
		owner = slices.IndexFunc(nodes, func(n *testenv.Redis) bool {
			_, err := n.TryDo("GET", "{"+resource+"}")
			return err == nil
		})
		return owner >= 0
	})
	return owner
}
