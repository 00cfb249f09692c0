package redisstore

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/internal/testenv"
)

// queueText returns a callback that queues the semicolon-separated commands in text. "@" is short
// for the hash tag "{b}".
func queueText(ctx context.Context, text string) func(redis.Pipeliner) error {
	return func(p redis.Pipeliner) error {
		for command := range strings.SplitSeq(strings.ReplaceAll(text, "@", "{b}"), ";") {
			var words []any
			for word := range strings.FieldsSeq(command) {
				words = append(words, word)
			}
			p.Do(ctx, words...)
		}
		return nil
	}
}

func TestListIsReplacedWholeOrNotAtAllWhileItsSlotMoves(t *testing.T) {
	t.Parallel()
	nodes, ctx := testenv.NewRedisCluster(t, 3), t.Context()
	s := open(t, restrictedCluster(t, nodes, "~{b}l +rpush +lrange"), "")
	f := fenceOn("b", 1)
	wantErr(t, s.Claim(ctx, f), nil)
	wantErr(t, s.Pipelined(ctx, f, queueText(ctx, "del @l; rpush @l old")), nil)
	testenv.MoveSlot(t, nodes, "3300", 0, 1, func(step string) {
		err := s.Pipelined(ctx, f, queueText(ctx, "del @l; rpush @l new"))
		if got := s.client.LRange(ctx, "{b}l", 0, -1).Val(); !slices.Equal(got, []string{"old"}) {
			t.Fatalf("%s: got %q after %v, want the old list", step, got, err)
		}
		wantRejected(t, err, "TRYAGAIN")
	})
	wantErr(t, s.Pipelined(ctx, f, queueText(ctx, "del @l; rpush @l new")), nil)
}

func TestOnlyBatchesThatMayUseADeletedKeyWaitForAMovingSlot(t *testing.T) {
	// Not parallel: this test must reuse one request ID, which other tests could take from the
	// global pool. A new ID would need a new Redis key, and so get TRYAGAIN while the slot moves.
	nodes, ctx := testenv.NewRedisCluster(t, 2), t.Context()
	s := open(t, redis.NewClient(&redis.Options{Addr: nodes[0].Addr(), MaxRetries: -1}), "")
	f := fenceOn("b", 1)
	target := fmt.Sprint(nodes[1].Do(t, "CLUSTER", "MYID"))
	const data = "mset @k 1 @j 1 @n 0; setrange @long 99 a; get @long; rpush @l a; rpush @m a; " +
		"hset @h a 1; sadd @s a; sadd @t b; zadd @z 1 a; zadd @y 1 b"
	run := func(t *testing.T, text string) error {
		t.Helper()
		nodes[0].Do(t, "CLUSTER", "SETSLOT", "3300", "STABLE")
		nodes[0].Do(t, "FLUSHALL")
		wantErr(t, s.Claim(ctx, f), nil)
		wantErr(t, s.Pipelined(ctx, f, queueText(ctx, data)), nil)
		nodes[0].Do(t, "CLUSTER", "SETSLOT", "3300", "MIGRATING", target)
		return s.Pipelined(ctx, f, queueText(ctx, "incr @n;"+text))
	}
	for _, text := range []string{
		"del @j @k; get @k", "unlink @j @k; mget @n @k", "getdel @k; get @k", "rename @k @j; get @k",
		"expire @k 0; get @k", "pexpire @k -1; get @k", "expireat @k 1; get @k", "pexpireat @k 1; get @k",
		"set @k 2 PXAT 1; get @k", "getex @k exat 1; get @k", "hdel @h a; hlen @h",
		"lpop @l; llen @l", "rpop @l; llen @l", "lrem @l 0 a; llen @l", "lmpop 1 @l left; llen @l",
		"ltrim @l 1 -1; llen @l", "ltrim @l 0 -2; llen @l", "lmove @l @m left left; llen @l", "rpoplpush @l @m; llen @l",
		"spop @s; scard @s", "srem @s a; scard @s", "smove @s @t a; scard @s",
		"sdiffstore @s @t @t; scard @s", "sinterstore @s @s @t; scard @s",
		"zpopmax @z; zcard @z", "zpopmin @z; zcard @z", "zmpop 1 @z min; zcard @z", "zrem @z a; zcard @z",
		"zremrangebylex @z - +; zcard @z", "zremrangebyrank @z 0 1; zcard @z", "zremrangebyscore @z 0 1; zcard @z",
		"zdiffstore @z 2 @y @y; zcard @z", "zinterstore @z 2 @z @y; zcard @z", "zrangestore @z @y 5 6; zcard @z",
		"geosearchstore @z @y fromlonlat 0 0 byradius 1 m; zcard @z",
		"srem @s" + strings.Repeat(" a", MaxArgs),
	} {
		t.Run(fmt.Sprintf("%.40s", text), func(t *testing.T) {
			wantRejected(t, run(t, text), "TRYAGAIN")
			wantValue(t, s, "{b}n", "0")
		})
	}
	for _, text := range []string{
		"del @k @k", "get @k; del @k", "del @k; incr @j", "set @k 2 ex 60; get @k", "rename @k @j; get @j",
		"incr @k; expire @k 60; ttl @k", "ltrim @l 0 9; expire @l 60", "ltrim @l -9 -1; llen @l",
		"lmove @l @m left left; llen @m", "sinterstore @s @s @t; scard @t", "sunionstore @s @t; scard @s",
		"sadd @s" + strings.Repeat(" a", MaxArgs),
	} {
		t.Run(fmt.Sprintf("%.40s", text), func(t *testing.T) {
			wantErr(t, run(t, text), nil)
			wantValue(t, s, "{b}n", "1")
		})
	}
}
