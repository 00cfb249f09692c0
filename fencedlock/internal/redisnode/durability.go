package redisnode

import (
	"context"
	"errors"
	"fmt"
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

func (n *Node) acquireDurably(ctx context.Context, req backend.AcquireRequest) (backend.AcquireReply, error) {
	var r backend.Result[backend.AcquireReply]
	if err := n.await(ctx, req.Keys.Lock, func(ctx context.Context) { r.Reply, r.Err = n.acquireAndWait(ctx, req) }); err != nil {
		return backend.AcquireReply{}, n.observe(err)
	}
	return r.Reply, r.Err
}

// acquireAndWait pipelines the script and WAIT on one connection. On another connection
// WAIT would have nothing to wait for, and would report success.
func (n *Node) acquireAndWait(ctx context.Context, req backend.AcquireRequest) (none backend.AcquireReply, _ error) {
	primary, err := n.PrimaryFor(ctx, req.Keys.Lock)
	if err != nil {
		return none, n.observe(err)
	}
	replicas, err := n.durability.replicasWanted(ctx, primary)
	if err != nil {
		return none, n.observe(err)
	}
	c := acquireCommand(req)
	var acquire *redis.StringCmd
	var wait *redis.Cmd
	send := func() error {
		p, done := newPipeline(primary)
		defer done()
		acquire, wait = n.newCmd(ctx, c), n.durability.waitCmd(ctx, replicas)
		_ = p.BatchProcess(ctx, acquire, wait)
		execPipeline(ctx, p)
		return acquire.Err()
	}
	n.retryReadOnly(ctx, send(), true, send)
	if isNoScript(acquire.Err()) {
		c = c.withSource()
		_ = send()
	}
	if err := n.observe(acquire.Err()); err != nil {
		if strings.HasPrefix(err.Error(), "MOVED ") {
			n.ReloadTopology(ctx) // a node's client does not tell the Cluster's
		}
		return none, err
	}
	reply, err := parseAcquire(req, acquire.Val())
	if reply.Status != backend.Granted {
		return reply, err
	}
	if err := n.checkWait(wait, replicas); err != nil {
		return none, backend.MarkApplied(err)
	}
	return reply, nil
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
		return unexpected(fmt.Sprint(reply))
	case int(replicas) < want || n.durability.Local && !local:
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
