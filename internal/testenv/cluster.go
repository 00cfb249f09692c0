package testenv

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// slots is the number of hash slots of a Redis Cluster.
const slots = 16384

// NewRedisCluster starts a Redis Cluster of n masters without replicas. The hash slots are split
// into n consecutive ranges, in the order of the returned nodes. Each node announces the address of
// its proxy, so redirected clients also connect through a proxy.
func NewRedisCluster(tb testing.TB, n int) []*Redis {
	tb.Helper()
	nodes := make([]*Redis, n)
	bus := make([]int, n)
	for i := range nodes {
		nodes[i] = newNode(tb, nil, func(port, proxy int) []string {
			bus[i] = port + busOffset
			return clusterArgs(proxy, bus[i])
		})
		nodes[i].Do(tb, "CLUSTER", "ADDSLOTSRANGE", decimal(i*slots/n), decimal((i+1)*slots/n-1))
		nodes[i].Do(tb, "CLUSTER", "SET-CONFIG-EPOCH", decimal(i+1))
	}
	formed := func(r *Redis) bool {
		info := fmt.Sprint(r.Do(tb, "CLUSTER", "INFO"))
		return strings.Contains(info, "cluster_state:ok") && strings.Contains(info, fmt.Sprintf("cluster_known_nodes:%d", n))
	}
	Eventually(tb, readyWithin, "the cluster has formed", func() bool {
		for i, a := range nodes {
			for j := range nodes[:i] {
				a.Do(tb, "CLUSTER", "MEET", "127.0.0.1", decimal(nodes[j].Proxy.port.Number), decimal(bus[j]))
			}
		}
		// every node, not the first: one may be seconds behind the others
		return poll(meetAgain, func() bool { return !slices.ContainsFunc(nodes, func(r *Redis) bool { return !formed(r) }) })
	})
	return nodes
}

// clusterArgs are for each node of a cluster, which is known by its proxy.
func clusterArgs(proxy, bus int) []string {
	return append([]string{
		"--cluster-enabled", "yes", "--cluster-node-timeout", "1000",
		"--cluster-announce-ip", "127.0.0.1", "--cluster-announce-port", decimal(proxy),
		"--cluster-announce-bus-port", decimal(bus),
	}, replication...)
}

// replication are settings of primaries and replicas. By default, the first copy of the data
// waits 5 s for more replicas to come, and a replica notices after a minute that its
// connection is of no use.
var replication = []string{"--repl-diskless-sync-delay", "0", "--repl-ping-replica-period", "1", "--repl-timeout", "10"}

// meetAgain is after how long nodes are told once more to meet: one that stands still for a
// second forgets it.
const meetAgain = 10 * time.Second

// AddReplica starts a replica of nodes[master] in a Redis Cluster. It waits until the replication
// link is up and all nodes know each other.
func AddReplica(tb testing.TB, nodes []*Redis, master int) *Redis {
	tb.Helper()
	r := newNode(tb, nil, func(port, proxy int) []string { return clusterArgs(proxy, port+busOffset) })
	m := nodes[master]
	id := fmt.Sprint(m.Do(tb, "CLUSTER", "MYID"))
	me := fmt.Sprint(r.Do(tb, "CLUSTER", "MYID"))
	setting, _ := m.Do(tb, "CONFIG", "GET", "cluster-announce-bus-port").([]any)
	bus := fmt.Sprint(setting[1])
	Eventually(tb, readyWithin, "the replica knows its primary", func() bool {
		r.Do(tb, "CLUSTER", "MEET", "127.0.0.1", decimal(m.Proxy.port.Number), bus)
		return poll(meetAgain, func() bool {
			_, err := r.TryDo("CLUSTER", "REPLICATE", id)
			return err == nil
		})
	})
	Eventually(tb, readyWithin, "the replica follows", func() bool {
		return strings.Contains(fmt.Sprint(r.Do(tb, "INFO", "replication")), "master_link_status:up")
	})
	for _, n := range nodes {
		Eventually(tb, readyWithin, "every node knows the replica", func() bool {
			return strings.Contains(fmt.Sprint(n.Do(tb, "CLUSTER", "REPLICAS", id)), me)
		})
	}
	// Gossip tells it of the other primaries. Promoted before that, it answers CLUSTERDOWN.
	Eventually(tb, readyWithin, "the replica knows every slot", func() bool {
		return strings.Contains(fmt.Sprint(r.Do(tb, "CLUSTER", "INFO")), "cluster_state:ok")
	})
	return r
}

// MoveSlot migrates a hash slot and its keys from nodes[from] to nodes[to], as resharding does. It
// calls step with a description of the progress before the first key moves, and again after each
// key.
func MoveSlot(tb testing.TB, nodes []*Redis, slot string, from, to int, step func(what string)) {
	tb.Helper()
	src, dst := nodes[from], nodes[to]
	srcID, dstID := fmt.Sprint(src.Do(tb, "CLUSTER", "MYID")), fmt.Sprint(dst.Do(tb, "CLUSTER", "MYID"))
	dst.Do(tb, "CLUSTER", "SETSLOT", slot, "IMPORTING", srcID)
	src.Do(tb, "CLUSTER", "SETSLOT", slot, "MIGRATING", dstID)
	step("before any key has moved")
	keys, _ := src.Do(tb, "CLUSTER", "GETKEYSINSLOT", slot, "1000").([]any)
	host, port, _ := strings.Cut(dst.DirectAddr(), ":")
	for _, k := range keys {
		key := fmt.Sprint(k)
		Eventually(tb, readyWithin, key+" can be moved", func() bool { // not while the cluster takes a node for dead
			_, err := src.TryDo("MIGRATE", host, port, key, "0", "5000", "REPLACE")
			return err == nil
		})
		step("after " + key + " has moved")
	}
	for _, n := range append([]*Redis{dst, src}, nodes...) {
		n.Do(tb, "CLUSTER", "SETSLOT", slot, "NODE", dstID)
	}
}
