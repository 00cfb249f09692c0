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

// NewQuorum is like [New], but the Locker keeps its locks at a majority of independent Redis
// servers, called nodes. There must be 3 to 64 nodes, and none may replicate to another.
// Unreachable nodes count too, so only a minority may be down. Calls do not wait for a dead node
// once the Locker has noticed it, which takes up to Options.CommandTimeout.
//
// Each node is the *redis.Client of one server, without a proxy, which could hide a restart.
// NewQuorum returns [ErrInvalidArgument] for a Cluster, a Ring, a Sentinel client, a repeated
// address, or Options.Durability. Two names for one server, or a copy of a client as from
// WithTimeout, cause an [ErrConfig] from [Locker.Acquire].
//
// All Lockers of a resource must have the same nodes, and the same Options.TTL, Lossy and
// NodesPersist. Waiters queue by the time at which they began to wait, which each reads from its
// own clock.
//
// # Restarting nodes
//
// A restarted node may have forgotten its locks. So it grants none until it has been up for the TTL
// plus two seconds, and at least three seconds. [Options.NodesPersist] or [Options.Lossy] removes
// that delay.
//
// Renewals copy held locks back to the node. Two kinds of lock are not renewed, and so can end
// early:
//
//   - A lock released with [AcquireOptions.KeepFor] ends once a majority of the nodes have lost it,
//     even if they restart minutes apart. So that it survives one restart, the release tries for
//     about a second to copy it to all nodes.
//   - A [Ticket] is never copied, so nodes that restart or are down can end it. Receivers that race
//     can split the vote, which also ends the ticket.
//
// # Tickets while a node is down
//
// A node that misses the [Locker.ForceRelease] of a ticket keeps the ticket, and blocks the
// resource while another node is down.
//
// A slow node can keep a ticket that is used up. If too few other nodes are free, the ticket blocks
// the resource until it expires, although [Locker.Inspect] shows no holder. Pass the FenceID of the
// [HeldError] to ForceRelease. That frees the resource, even though ForceRelease answers that it is
// already free.
//
// If only a bare majority has a lock, and one of those nodes is silent, a hand-over fails with
// [ErrLost], and accepting a ticket with [ErrTicketGone]. Both errors wrap a *[QuorumError] that
// names the node.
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

// Unwrap returns only the nodes' temporary errors, because a retry may succeed on the other nodes.
// Permanent errors, such as ErrConfig, are in Nodes.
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
