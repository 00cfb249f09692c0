package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"
)

// Defaults and limits of [Durability].
const (
	DefaultReplicationTimeout = 500 * time.Millisecond
	MaxReplicationTimeout     = 800 * time.Millisecond
)

// Durability says where a new lock has to be kept, besides in the memory of the
// primary, before Acquire returns it. The zero value asks for nothing.
//
// It makes it less likely that a failover or a restart forgets a lock. It does not make
// it impossible: the replica that is promoted may be one that lacks the lock, and nothing
// helps against a server that comes back empty. Renewals do not wait for this: if a
// promoted replica has missed one, the lease ends earlier there, by no more than
// Options.RenewEvery, unless the next renewal gets through first. What makes a forgotten
// lock harmless is Options.Stores.
//
// It needs a *[redis.Client] or a *[redis.ClusterClient]; with others, and with
// [NewQuorum], it is refused.
type Durability struct {
	// Replicas is how many replicas must have received the lock (WAIT).
	Replicas int
	// AllReplicas asks for every replica that is connected, and at least for
	// Replicas or one. It costs a round trip more.
	AllReplicas bool
	// Local asks for the lock to be in the append-only file of the primary, synced
	// to its disk (WAITAOF, from Redis 7.2 on). Replicas must then have synced it,
	// too. All these servers need appendfsync always: with everysec they sync once
	// a second, so many calls of Acquire would fail with ErrNotReplicated, and the
	// others would take half a second. A server without appendonly is an
	// [ErrConfig].
	Local bool
	// Timeout is how long to wait for that, from 1 ms to MaxReplicationTimeout.
	// The default is DefaultReplicationTimeout. While too few replicas answer, it also
	// takes this long to learn that the resource is held.
	Timeout time.Duration
}

// ErrNotReplicated says that a new lock was not kept in enough places in time,
// and was given back. Facts: *NotReplicatedError.
var ErrNotReplicated = errors.New("fencedlock: not replicated")

// NotReplicatedError is an [ErrNotReplicated].
type NotReplicatedError struct {
	// Resource is what was asked for.
	Resource string
	// Want and Got are how many replicas had to have the lock, and how many did.
	Want, Got int
	// WantLocal and GotLocal say the same of the primary's disk.
	WantLocal, GotLocal bool
}

func (e *NotReplicatedError) Error() string {
	s := fmt.Sprintf("fencedlock: acquire %q: the lock reached %d of %d replicas", e.Resource, e.Got, e.Want)
	if e.WantLocal && !e.GotLocal {
		s += " and not the disk of the primary"
	}
	return s
}

// Is makes errors.Is(e, ErrNotReplicated) true.
func (e *NotReplicatedError) Is(target error) bool { return target == ErrNotReplicated }

// copies tells where else a lock is.
type copies struct {
	want, replicas int
	local          bool
}

func (d *Durability) wanted() bool { return d != nil && (d.Replicas > 0 || d.AllReplicas || d.Local) }

func (d *Durability) complete(rdb redis.UniversalClient) error {
	if d.Timeout == 0 {
		d.Timeout = DefaultReplicationTimeout
	}
	switch {
	case d.Replicas < 0:
		return invalid("Options.Durability.Replicas", "must not be negative")
	case d.Timeout < time.Millisecond || d.Timeout > MaxReplicationTimeout:
		return invalid("Options.Durability.Timeout", fmt.Sprintf("is %v, it must be from 1ms to %v", d.Timeout, MaxReplicationTimeout))
	case !d.wanted():
		return nil
	}
	switch rdb.(type) {
	case *redis.Client, *redis.ClusterClient:
		return nil
	}
	return invalid("Options.Durability", fmt.Sprintf("needs a *redis.Client or a *redis.ClusterClient, not a %T", rdb))
}

// shortfall returns a *NotReplicatedError if copies are missing, and nil otherwise.
func (d *Durability) shortfall(resource string, c copies) error {
	if !d.wanted() || c.replicas >= c.want && (c.local || !d.Local) {
		return nil
	}
	return &NotReplicatedError{Resource: resource, Want: c.want, Got: c.replicas, WantLocal: d.Local, GotLocal: c.local}
}

// command returns the WAIT or WAITAOF for the earlier writes of its connection.
func (d *Durability) command(want int) []any {
	ms := d.Timeout.Milliseconds()
	if d.Local {
		return []any{"waitaof", 1, want, ms}
	}
	return []any{"wait", want, ms}
}

// doDurably sends c, and then WAIT on the same connection: on another one it would have
// nothing to wait for, and would report success.
func (b *redisBackend) doDurably(ctx context.Context, c *call) {
	ctx, cancel := firing(ctx)
	defer cancel()
	aside := *c // c may be asked again while this one is still under way
	if finished(ctx, func() { b.doOnNode(ctx, &aside) }) {
		c.take(&aside)
	} else {
		c.leave(ctx.Err())
	}
}

func (b *redisBackend) doOnNode(ctx context.Context, c *call) {
	node, err := b.nodeOf(ctx, c.keys.lock)
	if err != nil {
		b.settle(c, "", err)
		return
	}
	want, err := c.durable.want(ctx, node)
	if err != nil {
		b.settle(c, "", err)
		return
	}
	reply, wait := b.runOnNode(ctx, node, c, want, false)
	for left := b.stale(reply.Err(), true); left > 0 && b.stale(reply.Err(), true) > 0 && ctx.Err() == nil; left-- {
		reply, wait = b.runOnNode(ctx, node, c, want, false)
	}
	if noScript(reply.Err()) {
		reply, wait = b.runOnNode(ctx, node, c, want, true)
	}
	b.settle(c, reply.Val(), reply.Err())
	b.followMove(ctx, reply.Err())
	if c.err != nil || c.answer.verdict != granted {
		return
	}
	c.answer.copies, err = c.durable.read(wait, want)
	if err != nil {
		c.wrote, c.err = true, b.explainWait(err)
	}
}

func (b *redisBackend) runOnNode(ctx context.Context, node redis.UniversalClient, c *call, want int, source bool) (*redis.StringCmd, *redis.Cmd) {
	p := node.Pipeline() // goes out on one connection
	reply := b.newCmd(ctx, c, source)
	_ = p.Process(ctx, reply)
	wait := redis.NewCmd(ctx, c.durable.command(want)...)
	_ = p.Process(ctx, wait)
	execPipeline(ctx, p)
	return reply, wait
}

// followMove has a Cluster's client look anew which node has which key: the
// client of one node does not tell it.
func (b *redisBackend) followMove(ctx context.Context, err error) {
	if c, ok := b.rdb.(*redis.ClusterClient); ok && err != nil && strings.HasPrefix(err.Error(), "MOVED ") {
		c.ReloadState(ctx)
	}
}

// want is how many replicas are to have a lock.
func (d *Durability) want(ctx context.Context, node redis.UniversalClient) (int, error) {
	if !d.AllReplicas {
		return d.Replicas, nil
	}
	info, err := node.Info(ctx, "replication").Result()
	if err != nil {
		return 0, err
	}
	n, _ := strconv.Atoi(infoField(info, "connected_slaves"))
	return max(n, d.Replicas, 1), nil
}

// read decodes the reply to WAIT or WAITAOF.
func (d *Durability) read(cmd *redis.Cmd, want int) (copies, error) {
	reply, err := cmd.Result()
	if err != nil {
		return copies{}, err
	}
	if n, ok := reply.(int64); ok && !d.Local {
		return copies{want: want, replicas: int(n)}, nil
	}
	if list, ok := reply.([]any); ok && d.Local && len(list) == 2 {
		local, ok1 := list[0].(int64)
		n, ok2 := list[1].(int64)
		if ok1 && ok2 {
			return copies{want: want, replicas: int(n), local: local > 0}, nil
		}
	}
	return copies{}, &ReplyError{Reply: describe(fmt.Sprint(reply))}
}

const needWait = "Options.Durability needs the command wait, for Local waitaof (Redis 7.2) with appendonly on, and for AllReplicas info"

func (b *redisBackend) explainWait(err error) error {
	if reply, ok := errors.AsType[*ReplyError](err); ok {
		return reply
	}
	err = b.explain(err)
	if config, ok := errors.AsType[*ConfigError](err); ok {
		config.Need = needWait
	}
	if fault := asFault(err); fault != nil {
		fault.ran = true
	}
	return err
}
