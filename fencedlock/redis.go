package fencedlock

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"unicode"

	"github.com/redis/go-redis/v9"
)

// redisBackend asks one Redis: a server, or whatever the client makes of
// several.
type redisBackend struct {
	rdb redis.UniversalClient
	// own says that rdb is a copy of the caller's client, see copyOf. It does not
	// retry by itself, so that an error of dialling means that nothing was sent.
	own bool
	// pools is the client for Subscribe and PoolStats, or nil. See withAllPools.
	pools redis.UniversalClient
	// well says that Redis answered the last command. Then a connection is free, or soon
	// will be; otherwise one may have to be dialled, which is worth the cost of a context
	// that fires for certain.
	well atomic.Bool
	// met says that it has answered once.
	met atomic.Bool

	combiner combiner
	byNode   sync.Map // of *combiner by the address of a node, in a Cluster

	// unsharded says that channels cannot be kept by key.
	unsharded atomic.Bool
}

func newRedisBackend(rdb redis.UniversalClient) *redisBackend {
	if c, ok := rdb.(*redis.Client); ok {
		clone := copyOf(c)
		return &redisBackend{rdb: clone, own: true, pools: withAllPools(clone, c)}
	}
	return &redisBackend{rdb: rdb, pools: rdb}
}

func (b *redisBackend) do(ctx context.Context, c *call) {
	if c.op == opAcquire && c.durable.wanted() {
		b.doDurably(ctx, c)
		return
	}
	well := b.well.Load()
	if !b.own || !well {
		var cancel context.CancelFunc
		ctx, cancel = firing(ctx)
		defer cancel()
	}
	var reply string
	var err error
	if m := b.combinerOf(ctx, c); m != nil && well {
		reply, err = b.runShared(ctx, m, c)
	} else {
		reply, err = b.run(ctx, c, false)
	}
	for left := b.stale(err, false); left > 0 && b.stale(err, false) > 0 && ctx.Err() == nil; left-- {
		reply, err = b.run(ctx, c, false)
	}
	if noScript(err) {
		reply, err = b.run(ctx, c, true)
	}
	b.settle(c, reply, err)
}

// stale is how many more connections may lead to a demoted primary, if err is the refusal
// of one: a new primary may have taken over its address since they were made. go-redis
// drops a connection with each refusal.
func (b *redisBackend) stale(err error, pipelined bool) uint32 {
	c, ok := b.pools.(*redis.Client)
	if !ok || err == nil || !strings.HasPrefix(err.Error(), "READONLY") {
		return 0
	}
	return idleConns(c, pipelined)
}

func (b *redisBackend) run(ctx context.Context, c *call, source bool) (string, error) {
	if !b.own {
		return b.runAside(ctx, c, source)
	}
	cmd := b.newCmd(ctx, c, source)
	_ = b.rdb.Process(ctx, cmd)
	return cmd.Result()
}

func (b *redisBackend) batch(ctx context.Context, cs []*call) {
	if b.own {
		b.batchNow(ctx, cs)
		return
	}
	ctx, cancel := firing(ctx)
	defer cancel()
	b.batchAside(ctx, cs)
}

func (b *redisBackend) batchNow(ctx context.Context, cs []*call) {
	missing := b.pipeline(ctx, cs, false)
	for left := b.stale(cs[0].err, true); left > 0 && b.stale(cs[0].err, true) > 0 && ctx.Err() == nil; left-- {
		missing = b.pipeline(ctx, cs, false)
	}
	if len(missing) > 0 {
		b.pipeline(ctx, missing, true)
	}
}

// pipeline runs cs in one round trip and returns those whose script the server
// does not know.
func (b *redisBackend) pipeline(ctx context.Context, cs []*call, source bool) (missing []*call) {
	p := b.rdb.Pipeline()
	cmds := make([]*redis.StringCmd, len(cs))
	for i, c := range cs {
		cmds[i] = b.newCmd(ctx, c, source)
		_ = p.Process(ctx, cmds[i])
	}
	execPipeline(ctx, p)
	for i, c := range cs {
		reply, err := cmds[i].Result()
		if noScript(err) && !source {
			missing = append(missing, c)
			continue
		}
		b.settle(c, reply, err)
	}
	return missing
}

// settle turns a reply or an error of go-redis into the answer to c.
func (b *redisBackend) settle(c *call, reply string, err error) {
	c.answer, c.err, c.wrote = answer{}, nil, false
	if err == nil {
		c.decode(reply)
	} else {
		c.err = b.explain(err)
	}
	if well := asFault(c.err) == nil; well != b.well.Load() {
		b.well.Store(well)
		b.met.CompareAndSwap(false, well)
	}
}

// faultError is an error after which asking again may help.
type faultError struct {
	err error
	// ran says that the command may have been executed.
	ran bool
}

// asFault returns err as a fault, nil when it is none.
func asFault(err error) *faultError {
	if err == nil {
		return nil
	}
	var fault *faultError
	errors.As(err, &fault)
	return fault
}

func (e *faultError) Error() string { return e.err.Error() }
func (e *faultError) Unwrap() error { return e.err }

// explain sorts the errors of go-redis: *ConfigError and *ReplyError are
// final, a *faultError may pass.
func (b *redisBackend) explain(err error) error {
	var reply redis.Error
	switch {
	case asFault(err) != nil:
		return err
	case err == redis.Nil: //nolint:errorlint // within another error it is of a sentinel, see unsent
		return &ReplyError{Reply: "nil"}
	case errors.As(err, &reply) && !errors.Is(err, redis.Nil):
		return explainServer(err)
	case strings.HasPrefix(err.Error(), "redis: can't parse"):
		return &ReplyError{Reply: "not a string"}
	}
	return &faultError{err: err, ran: !b.own || !unsent(err)}
}

// unsent reports whether err came up before the command was sent, while a connection was
// waited for or dialled. An error of an open socket did not, even if it matches the end
// of a context: the socket has its deadline from there. Of the errors of a pool, only
// these three reach callers. redis.Nil is from a sentinel that does not know the primary.
func unsent(err error) bool {
	if errors.Is(err, redis.Nil) || noSentinel(err) || refusedTLS(err) {
		return true
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op == "dial"
	}
	return !errors.Is(err, os.ErrDeadlineExceeded) &&
		(errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) ||
			errors.Is(err, redis.ErrPoolTimeout) || errors.Is(err, redis.ErrPoolExhausted) || errors.Is(err, redis.ErrClosed))
}

// refusedTLS reports whether one side does not accept the other, or does not speak TLS.
// That comes up before the first command; the refusal of a client's certificate comes
// with the answer to the greeting of go-redis.
func refusedTLS(err error) bool {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return true
	}
	plain, ok := errors.AsType[tls.RecordHeaderError](err)
	_, refused := errors.AsType[*tls.CertificateVerificationError](err)
	return refused || ok && plain.Conn != nil
}

// passingCodes are codes of errors that pass after a while; with none of them was the
// script executed. The last two are from a WAIT at a primary that is being demoted.
var passingCodes = []string{
	"LOADING", "READONLY", "MOVED", "ASK", "CLUSTERDOWN", "MISCONF", "OOM", "BUSY",
	"MASTERDOWN", "TRYAGAIN", "NOREPLICAS", "max number of clients reached",
	"UNBLOCKED", "cannot be used with replica instances",
}

const needRights = "the Redis user needs the commands evalsha, eval, get, set, incr, incrby, del, pttl, pexpire, " +
	"llen, lpop, lpos, lrem, lset, rpush, publish, subscribe and ping on the keys and channels <prefix>*"

var needs = []struct{ code, need string }{
	{"NOPERM", needRights},
	{"user executing the script", needRights},
	{"NOAUTH", "the Redis client needs a password"},
	{"WRONGPASS", "the Redis client needs the right user name and password"},
	{"WRONGTYPE", "a key of the lock must hold a string, it holds another type"},
	{"unknown command", "Redis needs the commands evalsha and eval"},
	{"CROSSSLOT", "the keys of one resource must be in one Cluster slot"},
}

// explainServer looks for codes anywhere in the text: errors from within a
// script carry them at the end in servers before 7, and some services put ERR
// in front.
func explainServer(err error) error {
	words := strings.FieldsFunc(err.Error(), func(r rune) bool { return !unicode.IsLetter(r) })
	for _, n := range needs {
		if has(words, n.code) {
			return &ConfigError{Need: n.need, Err: err}
		}
	}
	for _, code := range passingCodes {
		if has(words, code) {
			return &faultError{err: err}
		}
	}
	return &ConfigError{Need: "Redis must run the scripts, it refuses", Err: err}
}

// has reports whether code, one word or several, is among words.
func has(words []string, code string) bool {
	return strings.Contains(" "+strings.Join(words, " ")+" ", " "+code+" ")
}

func noScript(err error) bool {
	return err != nil && strings.Contains(err.Error(), "NOSCRIPT")
}
