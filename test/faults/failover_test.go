package faults_test

import (
	"fmt"
	"strings"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

// failOver ends the run with a Redis failover, unless one has already happened. It applies one of
// the given faults to the original primary, group[0], until the workers write again.
//
// primary() returns the current primary's address, or "" if that is unknown.
func (r *faultRun) failOver(group []*testenv.Redis, primary func() string, ways ...faults.Fault) {
	first := group[0]
	way := ways[r.seed%uint64(len(ways))]
	begun := false
	r.last = &faults.Fault{
		Name: way.Name + " until another is elected", Longest: electionTime / 2,
		Begin: func() {
			testenv.Eventually(r, patience, "there is a primary", func() bool { return primary() != "" })
			// over reports whether the failover has happened. An earlier fault may have caused it.
			over := func() bool {
				now := primary()
				return now != "" && now != first.Addr()
			}
			for _, s := range group[1:] {
				testenv.Eventually(r, patience, "the replica follows", func() bool {
					reply, _ := s.TryDo("INFO", "replication")
					return strings.Contains(fmt.Sprint(reply), "master_link_status:up") || over()
				})
			}
			if over() {
				return
			}
			begun = true
			way.Begin()
			testenv.Eventually(r, patience, "another primary is elected", over)
			promoted := time.Now()
			r.Logf("%s: first success %v after the promotion", way.Name, r.witness.awaitSuccess(promoted).Round(time.Millisecond))
			r.wantLife(promoted, "the election")
		},
		End: func() {
			if begun {
				way.End()
			}
		},
	}
}

// masterOf returns the master's address, or "" unless all sentinels agree on it.
func masterOf(g *testenv.Sentinels) string {
	var master string
	for i, s := range g.Sentinels {
		reply, err := s.TryDo("SENTINEL", "GET-MASTER-ADDR-BY-NAME", testenv.SentinelMaster)
		addr, ok := reply.([]any)
		if err != nil || !ok || len(addr) != 2 {
			return ""
		}
		named := fmt.Sprint(addr[0], ":", addr[1])
		if i > 0 && named != master {
			return ""
		}
		master = named
	}
	return master
}

// sentTo asks a cluster node for resource, and returns the address in its MOVED reply, or "" if the
// node does not redirect.
func sentTo(other *testenv.Redis, resource string) string {
	_, err := other.TryDo("GET", "{"+resource+"}")
	if err == nil {
		return ""
	}
	moved := strings.Fields(err.Error())
	if len(moved) != 3 || moved[0] != "MOVED" {
		return ""
	}
	return moved[2]
}
