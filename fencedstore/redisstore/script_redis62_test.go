package redisstore

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/testenv"
)

// redis62API is a Lua prelude that imitates Redis 6.2, which lacks acl_check_cmd and has different
// error texts. %q is a command to treat as unknown.
const redis62API = `
local actual, unknown = redis, %q
local redis = {call = actual.call, error_reply = actual.error_reply}
function redis.pcall(name, ...)
  if name == unknown then return {err = '@user_script: 9: Unknown Redis command called from Lua script'} end
  local reply = actual.pcall(name, ...)
  local code = type(reply) == 'table' and string.match(reply.err or '', '^%%u+')
  if code == 'READONLY' or code == 'OOM' or code == 'NOREPLICAS' then
    return {err = '@user_script: 9: -' .. reply.err .. '\r\n'}
  end
  return reply
end
`

type redis62Hook struct{ unknown string }

func (redis62Hook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (redis62Hook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (h redis62Hook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		words := cmds[0].Args()
		for _, s := range []script{claimScript, execScript, forgetScript} {
			if words[0] == "evalsha" && words[1] == s.digest {
				words[0] = "eval"
				words[1] = fmt.Sprintf(redis62API, h.unknown) + s.source
			}
		}
		return next(ctx, cmds)
	}
}

func TestRejectionsOfRedis62BeginWithTheirCode(t *testing.T) {
	t.Parallel()
	host, port, _ := strings.Cut(testenv.NewRedis(t, "--repl-diskless-sync-delay", "3600").DirectAddr(), ":")
	for code, command := range map[string][]string{
		"READONLY ":   {"REPLICAOF", host, port},
		"NOREPLICAS ": {"CONFIG", "SET", "min-replicas-to-write", "1"},
		"OOM ":        {"CONFIG", "SET", "maxmemory", "1"},
	} {
		server, ctx := testenv.NewRedis(t), t.Context()
		s := claimed(t, server)
		s.client.AddHook(redis62Hook{})
		server.Do(t, command...)
		wantRejected(t, incr(ctx, s, fence(1), "n"), code)
		wantRejected(t, s.Claim(ctx, fence(2)), code)
	}
}

func TestFailoverOfRedis62BehindOneAddress(t *testing.T) {
	t.Parallel()
	old, next, ctx := testenv.NewRedis(t), testenv.NewRedis(t), t.Context()
	var target atomic.Pointer[testenv.Redis]
	target.Store(old)
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, target.Load().DirectAddr())
	}
	s := open(t, redis.NewClient(&redis.Options{Addr: old.DirectAddr(), Dialer: dial}), "")
	s.client.AddHook(redis62Hook{})
	wantErr(t, s.Claim(ctx, fence(1)), nil)

	promoted := claimed(t, next)
	target.Store(next)
	host, port, _ := strings.Cut(next.DirectAddr(), ":")
	next.Do(t, "CONFIG", "SET", "repl-diskless-sync-delay", "3600")
	old.Do(t, "REPLICAOF", host, port)
	wantErr(t, incr(ctx, s, fence(1), "n"), nil)
	wantValue(t, promoted, "n", "1")
}

func TestCommandThatRedis62LacksChangesNothing(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	direct := claimed(t, server)
	for name, spec := range commandSpecs {
		if isInRedis62(t, direct.client, name) {
			continue
		}
		words := []any{name}
		for range max(spec.arity, -spec.arity) - 1 {
			words = append(words, "1")
		}
		s := claimed(t, server)
		s.client.AddHook(redis62Hook{unknown: name})
		err := s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error {
			p.Incr(ctx, "n")
			return p.Do(ctx, words...).Err()
		})
		wantRejected(t, err, "the server cannot run this '"+name+"'")
	}
	wantValue(t, direct, "n", "")

	// Now simulate a server that looks like Redis 6.2, but has the newer command EXPIRETIME. The
	// Store must run that command.
	direct.client.AddHook(redis62Hook{})
	wantErr(t, direct.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error { return p.ExpireTime(ctx, "n").Err() }), nil)
}

func isInRedis62(t *testing.T, c redis.UniversalClient, name string) bool {
	t.Helper()
	reply, err := c.Do(t.Context(), "COMMAND", "DOCS", name).Result()
	wantErr(t, err, nil)
	all, _ := reply.(map[any]any)
	docs, known := all[name].(map[any]any)
	if !known {
		return false
	}
	var major int
	_, err = fmt.Sscanf(fmt.Sprint(docs["since"]), "%d.", &major)
	wantErr(t, err, nil)
	return major < 7
}
