// Package quorum implements the backend on a majority of independent servers, the nodes.
//
// Each operation goes to all nodes, and returns as soon as its result is certain. A circuit breaker
// skips nodes that do not answer. All nodes rank waiters by the time at which they began to wait.
//
// Terms:
//   - owner: a caller that holds or wants a lock
//   - vote: one node's copy of an owner's lock
//   - withdraw: delete a vote, such as one granted after the owner gave up
//   - ballot: the record of one owner's votes
//   - poll: the count of the nodes' replies to one request
//   - repair: copy a held lock to a node that lacks it
//   - quarantine: the time after a restart during which a node must not vote
package quorum

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

// Member is one server of a Quorum.
type Member struct {
	Addr  string
	Voter backend.Voter
}

// Config configures a Quorum. See fencedlock.Options for TTL, Lossy and NodesPersist.
type Config struct {
	TTL          time.Duration
	Lossy        int
	NodesPersist bool
	Timeouts     backend.Timeouts
	Clock        clock.Clock
	Logger       *slog.Logger
	RegistryKey  string // where a node records the quorums that use it
}

// Quorum is a [backend.Backend] that grants a lock only if a majority of its servers agrees.
type Quorum struct {
	config     Config
	nodes      []*node
	majority   int // nodes needed to acquire
	toKeep     int // nodes that must have a lock for it to count as held
	counters   counterCache
	tasks      *task.Group
	registerAt atomic.Int64 // when to call Register next, on the monotonic clock
}

// New returns a Quorum of members. It sends nothing.
func New(members []Member, config Config) *Quorum {
	q := &Quorum{
		config: config, tasks: task.NewGroup(),
		majority: majority(len(members), config.Lossy), toKeep: toKeep(len(members), config.Lossy),
	}
	for i, m := range members {
		n := &node{Member: m, quorum: q, index: i}
		n.quarantine = newQuarantine(m.Voter, config.quarantinePeriod(), config.Clock, q.findDuplicates)
		n.withdrawer = newWithdrawer(n)
		q.nodes = append(q.nodes, n)
	}
	return q
}

// majority returns how many of n nodes must grant a lock. lossy is how many nodes may lose their
// data.
//
// Any two majorities overlap in more than lossy nodes. So a second caller always needs the vote of
// a node that remembers the first caller's lock.
func majority(n, lossy int) int { return (n + lossy + 2) / 2 }

// toKeep returns how many of n nodes must have a lock so that no other caller can win a majority,
// even if some nodes (at most lossy) lose their data. If lossy is 0, that is a simple majority.
func toKeep(n, lossy int) int { return max(majority(n, 0), n-majority(n, lossy)+1+lossy) }

// quarantinePeriod returns how long a node must not vote after it starts. A restarted node may have
// forgotten the locks that it granted, so it waits until all of them have expired, including any
// that were still being acquired.
func (c Config) quarantinePeriod() time.Duration {
	if c.Lossy > 0 || c.NodesPersist {
		return 0
	}
	return max(c.TTL, time.Second) + 2*clock.MaxSkew
}

// Tolerance is how many nodes may be down.
func (q *Quorum) Tolerance() int { return len(q.nodes) - q.majority }

// NewSession implements [backend.Backend].
func (q *Quorum) NewSession() backend.Session { return &ballot{votes: make([]vote, len(q.nodes))} }

// ServerOf implements [backend.Backend]. Every key is on all nodes.
func (*Quorum) ServerOf(string) string { return "" }

// Capabilities implements [backend.Backend].
func (q *Quorum) Capabilities() backend.Capabilities {
	c := backend.Capabilities{RepairsOnRenew: len(q.nodes) > 1, UndoesLateGrants: true}
	if q.config.quarantinePeriod() > 0 {
		c.MaxTTL = q.config.TTL
	}
	return c
}

// PubSubs implements [backend.PubSubGroup].
func (q *Quorum) PubSubs() (servers []backend.PubSub, need int) {
	for _, n := range q.nodes {
		if s, ok := n.Voter.(backend.PubSub); ok && s.PubSubMode() == backend.Direct {
			servers = append(servers, s)
		}
	}
	return servers, q.majority
}

// Timeouts implements [backend.Backend].
func (q *Quorum) Timeouts() backend.Timeouts { return q.config.Timeouts }

// Close implements [backend.Backend]. It waits for background work for at most three command
// timeouts, so that a dial to a dead host does not block it.
func (q *Quorum) Close() {
	q.tasks.Stop()
	ctx, cancel := context.WithTimeout(context.Background(), 3*q.Timeouts().Command)
	defer cancel()
	deadline.Run(ctx, q.tasks.Wait)
}

func (q *Quorum) now() time.Duration { return q.config.Clock().Mono }

// findDuplicates marks nodes that are one server under two addresses.
func (q *Quorum) findDuplicates() {
	byRunID := map[string]*node{}
	for _, n := range q.nodes {
		id := n.quarantine.currentRunID()
		if id == "" {
			continue
		}
		var duplicate *backend.ConfigError
		if other := byRunID[id]; other != nil {
			duplicate = &backend.ConfigError{Need: fmt.Sprintf(
				"the nodes of a quorum must be different servers; nodes %d and %d, %s and %s, are one", other.index, n.index, other.Addr, n.Addr)}
			other.duplicate.Store(duplicate)
		}
		n.duplicate.Store(duplicate)
		byRunID[id] = n
	}
}
