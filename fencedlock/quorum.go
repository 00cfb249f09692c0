package fencedlock

import (
	"errors"
	"fmt"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

const (
	minNodes = 3
	maxNodes = 64
)

// NewQuorum returns a Locker that keeps its locks at a majority of independent Redis servers,
// called nodes. There must be 3 to 64 nodes, and none may replicate to another. Any minority of
// them may be down. opts may be nil. NewQuorum sends nothing.
//
// A majority means more than half of all the nodes given, including unreachable ones. All Lockers
// of a resource must have the same nodes and the same Options.TTL, Lossy and NodesPersist. Each
// node is the *redis.Client of one server. Connect without a proxy, which could hide a restart.
//
// Calls do not wait for a node that is down. A Locker notices a dead node within
// Options.CommandTimeout; until then, callers that split the remaining votes can be delayed.
//
// NewQuorum returns [ErrInvalidArgument] for a Cluster, a Ring, a Sentinel client or a repeated
// address. Two other mistakes show only when the nodes are used, as an [ErrConfig] from
// [Locker.Acquire]: two names for the same server, and a copy of a client, such as the result of
// WithTimeout.
//
// Everything else is as with [New], except that waiters of several processes are ordered by
// their clocks, and that Options.Durability is refused.
//
// # Restarting nodes
//
// Restart one node at a time, and wait until [Locker.Check] has no finding named "quorum". Renewals
// copy held locks back to the node. Two kinds of lock are not renewed, and so can end early:
//
//   - A lock released with [AcquireOptions.KeepFor] ends once a majority of the nodes have lost it,
//     even if they restart minutes apart.
//   - A lock that is being handed over (see [Ticket]) is never copied to nodes that lack it, so
//     nodes that restart or are down can end it. Receivers that race can split the vote, which also
//     ends the ticket.
//
// So that KeepFor survives one restart, the release tries for about a second to copy the lock to
// all nodes. A node gets no copy if it is unreachable for that second, or is still locked for a
// crashed client. If the releasing process dies meanwhile, only a bare majority may have the lock.
//
// # Tickets while a node is down
//
// A node that misses the [Locker.ForceRelease] of a ticket keeps the ticket, and blocks the
// resource while another node is down.
//
// A slow node can keep a ticket that is used up. If such tickets leave too few nodes free, they
// block the resource until they expire, although [Locker.Inspect] shows no holder. To free the
// resource, pass the FenceID of the [HeldError] to ForceRelease. That works even though
// ForceRelease answers that the resource is already free.
//
// Suppose that only a bare majority has a lock, and one of those nodes does not answer within
// Options.CommandTimeout. A hand-over then fails with [ErrLost] and the reason [RenewFailed], and
// accepting a ticket fails with [ErrTicketGone]. Both errors wrap a *[QuorumError] that names the
// node.
func NewQuorum(nodes []redis.UniversalClient, opts *Options) (*Locker, error) {
	o, err := opts.complete()
	if err != nil {
		return nil, err
	}
	if err := o.validateQuorum(len(nodes)); err != nil {
		return nil, err
	}
	clients, err := quorumClients(nodes)
	if err != nil {
		return nil, err
	}
	checker := health.Quorum{Prefix: o.Prefix, Label: o.Label, TTL: o.TTL, NodesPersist: o.NodesPersist, Unfair: o.Unfair}
	var members []quorum.Member
	for _, c := range clients {
		voter := redisnode.NewVoter(c, o.timeouts())
		members = append(members, quorum.Member{Addr: c.Options().Addr, Voter: voter})
		checker.Clients = append(checker.Clients, voter.Client())
		checker.Nodes = append(checker.Nodes, voter.Node)
	}
	now := clock.New()
	q := quorum.New(members, o.quorumConfig(now))
	checker.Quorum = q
	return newLocker(q, checker, o, now), nil
}

func (o *Options) quorumConfig(now clock.Clock) quorum.Config {
	return quorum.Config{
		TTL: o.TTL, Lossy: o.Lossy, NodesPersist: o.NodesPersist, Timeouts: o.timeouts(), Clock: now, Logger: o.Logger,
		RegistryKey: o.Prefix + "quorums",
	}
}

func (o *Options) validateQuorum(n int) error {
	switch {
	case n < minNodes || n > maxNodes:
		return invalid("nodes", fmt.Sprintf("has %d nodes, it must have from %d to %d", n, minNodes, maxNodes))
	case o.Lossy < 0 || o.Lossy >= n:
		return invalid("Options.Lossy", fmt.Sprintf("is %d, it must be from 0 to %d for %d nodes", o.Lossy, n-1, n))
	case o.Lossy > 0 && o.NodesPersist:
		return invalid("Options.Lossy", "must be 0 if Options.NodesPersist is set")
	case o.Durability != Durability{}:
		return invalid("Options.Durability", "is for one Redis: a quorum keeps a lock at a majority of its nodes")
	}
	return nil
}

// quorumClients checks that each node is the *redis.Client of a single server, with a distinct
// address. It returns the clients.
func quorumClients(nodes []redis.UniversalClient) ([]*redis.Client, error) {
	clients := make([]*redis.Client, len(nodes))
	addrs := map[string]int{}
	for i, n := range nodes {
		name := fmt.Sprintf("nodes[%d]", i)
		if isNil(n) {
			return nil, invalid(name, "is nil")
		}
		c, ok := n.(*redis.Client)
		if !ok {
			return nil, invalid(name, fmt.Sprintf("is a %T; a node is one server, a *redis.Client", n))
		}
		addr := c.Options().Addr
		if redisnode.UsesSentinel(c) {
			return nil, invalid(name, "follows sentinels: a node must not be replaced by its replica, which may lack what it has promised")
		}
		if first, twice := addrs[addr]; twice {
			return nil, invalid(name, fmt.Sprintf("is the same server as nodes[%d], %s", first, addr))
		}
		addrs[addr] = i
		clients[i] = c
	}
	return clients, nil
}

// QuorumError says that too few nodes of a quorum have answered. It is wrapped in an
// [ErrUnavailable], or in the [ErrLost] or [ErrTicketGone] of a lock that has ended for that reason.
type QuorumError struct {
	// Need is how many nodes must agree, and Of is the number of nodes.
	Need, Of int
	// Nodes has the error of each node that failed.
	Nodes []NodeError
}

// NodeError is the failure of one node of a quorum.
type NodeError struct {
	// Node is the node's address.
	Node string
	// Err is why the node did not vote.
	Err error
}

func (e *QuorumError) Error() string {
	texts := make([]string, len(e.Nodes))
	for i, n := range e.Nodes {
		texts[i] = n.Error()
	}
	return fmt.Sprintf("%d of %d nodes are needed; %s", e.Need, e.Of, strings.Join(texts, "; "))
}

// Unwrap returns the nodes' temporary errors. Permanent errors, such as [ErrConfig], are only in
// Nodes. Matching a permanent error would make the caller give up, although a retry may succeed on
// the other nodes.
func (e *QuorumError) Unwrap() []error {
	var errs []error
	for _, n := range e.Nodes {
		if !n.isPermanent() {
			errs = append(errs, n)
		}
	}
	return errs
}

func (e NodeError) Error() string {
	return e.Node + ": " + withoutPackage(e.Err.Error())
}

// Unwrap returns Err.
func (e NodeError) Unwrap() error { return e.Err }

// isPermanent reports whether the node will keep failing until somebody changes its configuration.
func (e NodeError) isPermanent() bool {
	return errors.Is(e.Err, ErrConfig) || errors.Is(e.Err, ErrUnexpectedReply)
}
