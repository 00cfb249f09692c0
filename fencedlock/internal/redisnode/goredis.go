package redisnode

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// This file evens out the differences between the supported versions of go-redis.

// newCmd builds the command of c. A Cluster or a Ring picks the server by the first key, and
// older versions hash a pointer's address, so these clients get that key by value.
func (n *Node) newCmd(ctx context.Context, c command) *redis.StringCmd {
	const firstKey = 3 // EVALSHA digest numkeys key
	if _, isPointer := c.args[firstKey].(*string); isPointer && !n.cloned {
		c.args[firstKey] = c.key
	}
	return redis.NewStringCmd(ctx, c.args...)
}

// newPipeline returns a pipeline, and a function to call after it has run. Newer versions dial
// separate connections for pipelines. A failover client cannot dial while its sentinel is
// silent, so it stays with the main pool.
func newPipeline(rdb redis.UniversalClient) (p redis.Pipeliner, done func()) {
	if c, ok := rdb.(*redis.Client); ok && UsesSentinel(c) {
		conn := c.Conn()
		return conn.Pipeline(), func() { _ = conn.Close() }
	}
	return rdb.Pipeline(), func() {}
}

// execPipeline runs p and leaves the outcome in its commands. If they get no connection,
// older versions return the error without setting it on any command.
func execPipeline(ctx context.Context, p redis.Pipeliner) {
	cmds, err := p.Exec(ctx)
	if err == nil || slices.ContainsFunc(cmds, hasOutcome) {
		return
	}
	for _, cmd := range cmds {
		cmd.SetErr(err)
	}
}

// hasOutcome reports whether cmd has an error or a script's reply, which is never empty.
func hasOutcome(cmd redis.Cmder) bool {
	script, ok := cmd.(*redis.StringCmd)
	return cmd.Err() != nil || ok && script.Val() != ""
}

// noSentinel reports whether a dial failed because no sentinel named the primary. Older
// versions do not wrap the causes, so only the text tells.
func noSentinel(err error) bool {
	return strings.Contains(err.Error(), "all sentinels specified in configuration are unreachable")
}

// idleConns counts the idle connections of the pool that c uses for single commands, or
// for pipelines. Only newer versions have a pipeline pool, and a field for it.
func idleConns(c *redis.Client, pipelined bool) uint32 {
	stats := c.PoolStats()
	if pool := reflect.ValueOf(*stats).FieldByName("PipelineStats"); pipelined && pool.IsValid() && !pool.IsNil() {
		return uint32(pool.Elem().FieldByName("IdleConns").Uint())
	}
	return stats.IdleConns
}

// hasAllPools is false for a clone in go-redis 9.16 and 9.17. It has no Pub/Sub pool, so its
// Subscribe and PoolStats panic.
func hasAllPools(c *redis.Client) bool {
	pool := reflect.ValueOf(c).Elem().FieldByName("pubSubPool")
	return !pool.IsValid() || !pool.IsZero()
}

// withAllPools returns the first of clients that has all its pools, or nil.
func withAllPools(clients ...*redis.Client) redis.UniversalClient {
	if i := slices.IndexFunc(clients, hasAllPools); i >= 0 {
		return clients[i]
	}
	return nil
}

var (
	// CanHookLiveClients says that AddHook is safe while other goroutines use the client.
	CanHookLiveClients = minorVersion() >= 22
	// sharesSlotReloads says that concurrent reloads of a slot map wait for one query.
	sharesSlotReloads = minorVersion() >= 24
	// HangsOnSilentSentinel says that closing a pool waits for its reads, with their deadlines
	// removed. Such a client cannot leave a silent sentinel.
	HangsOnSilentSentinel = minorVersion() == 19
)

func minorVersion() (minor int) {
	_, _ = fmt.Sscanf(redis.Version(), "9.%d", &minor)
	return minor
}
