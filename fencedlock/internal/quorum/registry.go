package quorum

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// This file helps Locker.Check detect clients that are configured with different nodes. Quorums on
// nodes A, B, C and on C, D, E could both grant the same lock. To expose the mismatch, each quorum
// stores its member list on its nodes.

const (
	registerEvery = 10 * time.Minute
	// RegistrationTTL is how long a quorum is considered in use after it last stored its member
	// list on a node.
	RegistrationTTL = time.Hour
)

// Registration is the list of a quorum's members.
type Registration struct {
	At      time.Time          `json:"at"`
	Members []RegisteredMember `json:"members"`
}

// RegisteredMember identifies a server in two ways, because neither is enough: the address may
// differ among clients, and the run ID changes with a restart.
type RegisteredMember struct {
	Addr  string `json:"addr"`
	RunID string `json:"run_id"`
}

// Addrs returns the members' addresses, sorted.
func (r Registration) Addrs() []string {
	addrs := make([]string, len(r.Members))
	for i, m := range r.Members {
		addrs[i] = m.Addr
	}
	slices.Sort(addrs)
	return addrs
}

func (r Registration) sameServers(other Registration) bool {
	return len(r.Members) == len(other.Members) && !slices.ContainsFunc(other.Members, func(o RegisteredMember) bool {
		return !slices.ContainsFunc(r.Members, func(m RegisteredMember) bool { return m.Addr == o.Addr || (m.RunID == o.RunID && m.RunID != "") })
	})
}

// line encodes r for the registry as "<hash of the addresses> <JSON>".
func (r Registration) line() string {
	id := sha256.Sum256(fmt.Append(nil, r.Addrs()))
	text, _ := json.Marshal(r) // only fails for a year beyond 9999
	return fmt.Sprintf("%x %s", id[:8], text)
}

// registerIfDue calls Register in the background, at most once per registerEvery.
func (q *Quorum) registerIfDue() {
	due := q.registerAt.Load()
	now := q.now()
	if now < time.Duration(due) || !q.registerAt.CompareAndSwap(due, int64(now+registerEvery)) || q.tasks.Stopped() {
		return
	}
	q.tasks.Go(func() { q.Register(context.Background()) })
}

// Register stores this quorum's member list on every healthy node. It returns, by node index, the
// recent registrations of quorums with a different member list.
func (q *Quorum) Register(ctx context.Context) [][]Registration {
	own := Registration{At: time.Unix(0, int64(q.config.Clock().Wall)).UTC(), Members: make([]RegisteredMember, len(q.nodes))}
	q.forEachRegistry(ctx, func(ctx context.Context, n *node, _ backend.Registry) { _ = n.quarantine.check(ctx, q.now()) })
	for i, n := range q.nodes {
		own.Members[i] = RegisteredMember{Addr: n.Addr, RunID: n.quarantine.currentRunID()}
	}
	others := make([][]Registration, len(q.nodes))
	q.forEachRegistry(ctx, func(ctx context.Context, n *node, registry backend.Registry) {
		// Ignore the error: registering is best effort, and other requests will report a faulty
		// node.
		lines, _ := registry.Register(ctx, q.config.RegistryKey, own.line(), RegistrationTTL)
		for _, line := range lines {
			var r Registration
			_, text, _ := strings.Cut(line, " ")
			if json.Unmarshal([]byte(text), &r) == nil && own.At.Sub(r.At) < RegistrationTTL && !own.sameServers(r) {
				others[n.index] = append(others[n.index], r)
			}
		}
	})
	return others
}

func (q *Quorum) forEachRegistry(ctx context.Context, f func(context.Context, *node, backend.Registry)) {
	ctx, cancel := context.WithTimeout(ctx, q.Timeouts().Command)
	defer cancel()
	var wg sync.WaitGroup
	for _, n := range q.nodes {
		if registry, ok := n.Voter.(backend.Registry); ok && n.breaker.healthy(q.now()) {
			wg.Go(func() { f(ctx, n, registry) })
		}
	}
	wg.Wait()
}
