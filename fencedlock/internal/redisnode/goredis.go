package redisnode

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// This file evens out the differences between the supported versions of go-redis.

// firstKey is the position of a script's first key: EVALSHA digest numkeys key.
const firstKey = 3

// newCmd converts c to a go-redis command, as Script.Run would build it.
func (n *Node) newCmd(ctx context.Context, h *hookState, c command) *redis.Cmd {
	if !n.cloned || h.appHooks != 0 {
		// c.args may contain pointers, to save allocations. Send plain values if hooks could modify
		// the arguments. A Cluster or Ring always gets plain values: its nodes may have hooks, and
		// older go-redis versions route by the pointer instead of the key.
		c.args = plainArgs(c.args)
	}
	cmd := redis.NewCmd(ctx, c.args...)
	cmd.SetFirstKeyPos(firstKey)
	return cmd
}

// plainArgs returns a copy of args with values in place of pointers.
func plainArgs(args []any) []any {
	plain := slices.Clone(args)
	for i, arg := range plain {
		if v := reflect.ValueOf(arg); v.Kind() == reflect.Pointer {
			plain[i] = v.Elem().Interface()
		}
	}
	return plain
}

// processAndWait sends cmd and blocks until it has a result. With go-redis' AsyncAutoPipeline,
// Process only queues the command, and it is cmd.Err that blocks, without a deadline.
func processAndWait(ctx context.Context, rdb redis.UniversalClient, cmd *redis.Cmd) {
	_ = rdb.Process(ctx, cmd)
	_ = cmd.Err()
}

// copyAuthEmptyPassword copies a login option that only go-redis 9.24 and newer have.
func copyAuthEmptyPassword(dst, src *redis.Options) {
	const name = "AuthEmptyPassword"
	if option := reflect.ValueOf(src).Elem().FieldByName(name); option.IsValid() {
		reflect.ValueOf(dst).Elem().FieldByName(name).Set(option)
	}
}

// replyText returns the reply of a script, which is always a string.
func replyText(cmd *redis.Cmd) (string, error) {
	reply, err := cmd.Result()
	if text, ok := reply.(string); ok || err != nil {
		return text, err
	}
	return "", &backend.ReplyError{Reply: "not a string"}
}

func replyTexts(cmds []*redis.Cmd) []backend.Result[string] {
	results := make([]backend.Result[string], len(cmds))
	for i, cmd := range cmds {
		results[i].Reply, results[i].Err = replyText(cmd)
	}
	return results
}

// newPipeline returns a pipeline, and a function to call after it has run.
func newPipeline(rdb redis.UniversalClient) (p redis.Pipeliner, done func()) {
	if c, ok := rdb.(*redis.Client); ok && UsesSentinel(c) {
		// Avoid dialing, which hangs while the sentinel is unresponsive. c.Conn reuses a connection
		// from the main pool, whereas newer versions of c.Pipeline dial their own.
		conn := c.Conn()
		return conn.Pipeline(), func() { _ = conn.Close() }
	}
	return rdb.Pipeline(), func() {}
}

// execPipeline runs p, and makes sure that its commands report a failure. If there is no
// connection, older go-redis versions return the error from Exec without setting it on any command.
func execPipeline(ctx context.Context, p redis.Pipeliner) {
	cmds, err := p.Exec(ctx)
	if err == nil || slices.ContainsFunc(cmds, hasOutcome) {
		return
	}
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
}

// hasOutcome reports whether cmd has an error or a reply.
func hasOutcome(cmd redis.Cmder) bool {
	script, ok := cmd.(*redis.Cmd)
	return cmd.Err() != nil || (ok && script.Val() != nil)
}

// noSentinel reports whether a dial failed because no sentinel named the primary. It matches the
// error message, because older go-redis versions do not wrap the causes.
func noSentinel(err error) bool {
	return strings.Contains(err.Error(), "all sentinels specified in configuration are unreachable")
}

// idleConns counts the idle connections in c's main pool, or in its pipeline pool if pipelined is
// true. Only newer go-redis versions have a pipeline pool, so its stats are read by reflection.
func idleConns(c *redis.Client, pipelined bool) uint32 {
	stats := c.PoolStats()
	if pool := reflect.ValueOf(*stats).FieldByName("PipelineStats"); pipelined && pool.IsValid() && !pool.IsNil() {
		return uint32(pool.Elem().FieldByName("IdleConns").Uint())
	}
	return stats.IdleConns
}

// hasAllPools reports whether c has its Pub/Sub pool. In go-redis 9.16 and 9.17 a clone has none,
// so its Subscribe and PoolStats panic.
func hasAllPools(c *redis.Client) bool {
	pool := reflect.ValueOf(c).Elem().FieldByName("pubSubPool")
	return !pool.IsValid() || !pool.IsZero()
}

// withAllPools returns the first client that has a Pub/Sub pool, or nil. Without that pool,
// Subscribe and PoolStats panic.
func withAllPools(clients ...*redis.Client) redis.UniversalClient {
	if i := slices.IndexFunc(clients, hasAllPools); i >= 0 {
		return clients[i]
	}
	return nil
}

var (
	// CanHookLiveClients says that AddHook is safe while other goroutines use the client.
	CanHookLiveClients = minorVersion() >= 22
	// sharesSlotReloads says that go-redis merges concurrent reloads of a Cluster's slot map into
	// one query.
	sharesSlotReloads = minorVersion() >= 24
	// HangsOnSilentSentinel says that this go-redis version hangs when it switches away from an
	// unresponsive sentinel. While closing the connections to that sentinel, it waits for their
	// pending reads without a timeout.
	HangsOnSilentSentinel = minorVersion() == 19
)

func minorVersion() (minor int) {
	_, _ = fmt.Sscanf(redis.Version(), "9.%d", &minor)
	return minor
}
