package redisnode

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// Durability says where a new lock must be stored before Acquire grants it. The public type
// of the same name documents the fields.
type Durability struct {
	Replicas    int
	AllReplicas bool
	Local       bool
	Timeout     time.Duration
}

// Enabled reports whether d asks for anything.
func (d Durability) Enabled() bool { return d.Replicas > 0 || d.AllReplicas || d.Local }

const needWait = "Options.Durability needs the command wait, for Local waitaof (Redis 7.2) with appendonly on, and for AllReplicas info"

type acquireResults = []backend.Result[backend.AcquireReply]

func (n *Node) acquireDurably(ctx context.Context, reqs []backend.AcquireRequest) acquireResults {
	reqs = slices.Clone(reqs) // the sending goroutine may outlive this call
	var results acquireResults
	if err := n.runAbandonable(ctx, reqs[0].Keys.Lock, func(ctx context.Context) { results = n.acquireAtPrimaries(ctx, reqs) }); err != nil {
		return backend.FailAll[backend.AcquireReply](len(reqs), n.observe(err))
	}
	return results
}

// acquireAtPrimaries groups reqs by primary, and sends one batch to each.
func (n *Node) acquireAtPrimaries(ctx context.Context, reqs []backend.AcquireRequest) acquireResults {
	indexes := map[redis.UniversalClient][]int{}
	for i, req := range reqs {
		primary, err := n.PrimaryFor(ctx, req.Keys.Lock)
		if err != nil {
			return backend.FailAll[backend.AcquireReply](len(reqs), n.observe(err))
		}
		indexes[primary] = append(indexes[primary], i)
	}
	results := make(acquireResults, len(reqs))
	for primary, group := range indexes {
		subset := make([]backend.AcquireRequest, len(group))
		for j, i := range group {
			subset[j] = reqs[i]
		}
		for j, result := range n.acquireAndWait(ctx, primary, subset) {
			results[group[j]] = result
		}
	}
	return results
}

// acquireAndWait sends the acquire scripts and WAIT on one connection. WAIT covers only the writes
// of its own connection, so on another connection it would report success without waiting for the
// locks.
func (n *Node) acquireAndWait(ctx context.Context, primary redis.UniversalClient, reqs []backend.AcquireRequest) acquireResults {
	replicas, err := n.durability.replicasWanted(ctx, primary)
	if err != nil {
		return backend.FailAll[backend.AcquireReply](len(reqs), n.observe(err))
	}
	var acquires []backend.Result[string]
	var wait *redis.Cmd
	withSource := false
	send := func() error {
		commands := make([]command, len(reqs))
		for i, req := range reqs {
			commands[i] = acquireCommand(req)
			if withSource {
				commands[i] = commands[i].withSource()
			}
		}
		wait = n.durability.waitCmd(ctx, replicas)
		acquires = n.processOnOneConn(ctx, commands, wait)
		return acquires[0].Err
	}
	n.retryReadOnly(ctx, send(), true, send)
	if slices.ContainsFunc(acquires, func(r backend.Result[string]) bool { return isNoScript(r.Err) }) {
		withSource = true
		_ = send()
	}
	results := make(acquireResults, len(reqs))
	shortfall := n.checkWait(wait, replicas)
	for i, req := range reqs {
		r := &results[i]
		if r.Err = n.observe(acquires[i].Err); r.Err == nil {
			r.Reply, r.Err = parseAcquire(req, acquires[i].Reply)
		} else if strings.HasPrefix(r.Err.Error(), "MOVED ") {
			n.ReloadTopology(ctx) // we bypassed the Cluster client, so it has not seen the redirect
		}
		if r.Reply.Status == backend.Granted && shortfall != nil {
			r.Reply = backend.AcquireReply{}
			r.Err = backend.MarkMaybeApplied(shortfall)
		}
	}
	return results
}

func (d Durability) replicasWanted(ctx context.Context, primary redis.UniversalClient) (int, error) {
	if !d.AllReplicas {
		return d.Replicas, nil
	}
	info, err := primary.Info(ctx, "replication").Result()
	if err != nil {
		return 0, err
	}
	connected, _ := strconv.Atoi(InfoField(info, "connected_slaves"))
	return max(connected, d.Replicas, 1), nil
}

func (d Durability) waitCmd(ctx context.Context, replicas int) *redis.Cmd {
	if d.Local {
		return redis.NewCmd(ctx, "waitaof", 1, replicas, d.Timeout.Milliseconds())
	}
	return redis.NewCmd(ctx, "wait", replicas, d.Timeout.Milliseconds())
}

// checkWait returns nil if WAIT or WAITAOF confirmed enough copies.
func (n *Node) checkWait(wait *redis.Cmd, want int) error {
	reply, err := wait.Result()
	if err != nil {
		err = n.classify(err)
		if config, ok := errors.AsType[*backend.ConfigError](err); ok {
			config.Need = needWait
		}
		return err
	}
	replicas, local, ok := n.durability.parseWait(reply)
	switch {
	case !ok:
		return unexpectedReply(fmt.Sprint(reply))
	case int(replicas) < want || (n.durability.Local && !local):
		return &backend.NotReplicatedError{Want: want, Got: int(replicas), WantLocal: n.durability.Local, GotLocal: local}
	}
	return nil
}

func (d Durability) parseWait(reply any) (replicas int64, local, ok bool) {
	if !d.Local {
		replicas, ok = reply.(int64)
		return replicas, false, ok
	}
	pair, _ := reply.([]any)
	if len(pair) != 2 {
		return 0, false, false
	}
	synced, isCount := pair[0].(int64)
	replicas, ok = pair[1].(int64)
	return replicas, synced > 0, ok && isCount
}
