package redisnode

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// Voter is a [backend.Voter] on one server.
type Voter struct {
	*Node
	original *redis.Client
	dials    *atomic.Uint64
}

// NewVoter returns a Voter on c, and adds a hook to c that counts its connections.
func NewVoter(c *redis.Client, timeouts backend.Timeouts) *Voter {
	return &Voter{Node: New(c, timeouts, Durability{}), original: c, dials: countDials(c)}
}

// Client returns a client for the server. The client honors deadlines.
func (v *Voter) Client() redis.UniversalClient { return v.rdb }

// Propose implements [backend.Voter].
func (v *Voter) Propose(ctx context.Context, reqs []backend.ProposeRequest) []backend.Result[backend.AcquireReply] {
	return execEach(ctx, v.Node, reqs, proposeCommand, parsePropose)
}

// Release implements [backend.Locks]. Unlike Node.Release, it does not grant the lock to the next
// waiter, because a grant needs a majority.
func (v *Voter) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	return v.Withdraw(ctx, asWithdrawals(reqs))
}

// Register implements [backend.Registry].
func (v *Voter) Register(ctx context.Context, key, line string, ttl time.Duration) ([]string, error) {
	text, err := v.exec(ctx, registerScript.call(1, key, line, ttl.Milliseconds()))
	return strings.Split(text, "\n"), err
}

// Withdraw implements [backend.Voter].
func (v *Voter) Withdraw(ctx context.Context, reqs []backend.WithdrawRequest) []backend.Result[backend.Status] {
	return execEach(ctx, v.Node, reqs, withdrawCommand, parseReleased)
}

// Repair implements [backend.Voter].
func (v *Voter) Repair(ctx context.Context, reqs []backend.RepairRequest) []backend.Result[backend.Status] {
	return execEach(ctx, v.Node, reqs, repairCommand, parseRenewed)
}

// Dials implements [backend.Voter].
func (v *Voter) Dials() uint64 { return v.dials.Load() }

const (
	needInfo      = "a quorum needs the command info, which tells whether a node has restarted"
	needOwnClient = "the nodes of a quorum must be clients from redis.NewClient: a copy, such as WithTimeout makes, does not tell that its server has restarted"
)

// Identify implements [backend.Voter].
func (v *Voter) Identify(ctx context.Context) (backend.Identity, error) {
	info, err := v.rdb.Info(ctx, "server").Result()
	if err != nil {
		if err = v.classify(err); !backend.IsTransient(err) {
			err = &backend.ConfigError{Need: needInfo, Err: err}
		}
		return backend.Identity{}, err
	}
	v.loggedIn.Store(true)
	id, err := parseIdentity(info)
	if err == nil && v.Dials() == 0 {
		err = v.verifyDialHook(ctx)
	}
	return id, err
}

// verifyDialHook opens a connection, and fails if Dials does not count it. The quorum relies on
// that count to notice server restarts.
func (v *Voter) verifyDialHook(ctx context.Context) error {
	sub := v.original.Subscribe(ctx) // Pub/Sub bypasses the pool, so the Ping below forces a dial
	defer func() { _ = sub.Close() }()
	if err := sub.Ping(ctx); err != nil {
		return &backend.TransientError{Err: err}
	}
	if v.Dials() == 0 {
		// The dial bypassed our hook, as happens on a client made by WithTimeout.
		return &backend.ConfigError{Need: needOwnClient}
	}
	return nil
}
