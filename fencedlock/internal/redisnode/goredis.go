package redisnode

import (
	"context"
	"reflect"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// This file builds go-redis' commands and pipelines, and reads their results.

// firstKey is the position of a script's first key: EVALSHA digest numkeys key.
const firstKey = 3

// newCmd converts c to a go-redis command, as Script.Run would build it.
func (n *Node) newCmd(ctx context.Context, h *hookState, c command) *redis.Cmd {
	if !n.cloned || h.appHooks != 0 {
		// c.args may contain pointers, to save allocations. Send plain values if hooks could modify
		// the arguments. A Cluster or Ring always gets plain values: its nodes may have hooks.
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
		// from the main pool, whereas c.Pipeline dials its own.
		conn := c.Conn()
		return conn.Pipeline(), func() { _ = conn.Close() }
	}
	return rdb.Pipeline(), func() {}
}

// execPipeline runs p, and makes sure that its commands report a failure. A hook that rejects the
// pipeline can return its error without setting it on any command.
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
// error message, because that error has no type.
func noSentinel(err error) bool {
	return strings.Contains(err.Error(), "all sentinels specified in configuration are unreachable")
}

// idleConns counts the idle connections in c's main pool, or in its pipeline pool if pipelined is
// true and c has one.
func idleConns(c *redis.Client, pipelined bool) uint32 {
	stats := c.PoolStats()
	if pipelined && stats.PipelineStats != nil {
		return stats.PipelineStats.IdleConns
	}
	return stats.IdleConns
}
