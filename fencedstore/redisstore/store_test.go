package redisstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func fence(id int64) fencedstore.Fence { return fencedstore.Fence{Resource: "r", ID: id, Holder: "h"} }

func wantErr(tb testing.TB, got, want error) {
	tb.Helper()
	if !errors.Is(got, want) {
		tb.Fatalf("got %v, want %v", got, want)
	}
}

func open(tb testing.TB, client redis.UniversalClient, prefix string) *Store {
	tb.Helper()
	tb.Cleanup(func() { _ = client.Close() })
	s, err := New(client, &Options{Prefix: prefix})
	wantErr(tb, err, nil)
	return s
}

// claimed returns a store with a default client, at which fence 1 is claimed.
func claimed(t *testing.T, server *testenv.Redis) *Store {
	t.Helper()
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), "")
	wantErr(t, s.Claim(t.Context(), fence(1)), nil)
	return s
}

func incr(ctx context.Context, s *Store, f fencedstore.Fence, key string) error {
	return s.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Incr(ctx, key).Err() })
}

func wantValue(t *testing.T, s *Store, key, want string) {
	t.Helper()
	if got, err := s.client.Get(t.Context(), key).Result(); got != want {
		t.Fatalf("%s: got %q, %v, want %q", key, got, err, want)
	}
}

type keyed struct{ *Store }

func (k keyed) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	return k.Pipelined(ctx, f, func(p redis.Pipeliner) error {
		if value == nil {
			return p.Del(ctx, k.prefix+key).Err()
		}
		return p.Set(ctx, k.prefix+key, value, 0).Err()
	})
}

func (k keyed) Read(ctx context.Context, key string) ([]byte, error) {
	value, err := k.client.Get(ctx, k.prefix+key).Result()
	if errors.Is(err, redis.Nil) {
		err = fencedstore.ErrNotFound
	}
	return []byte(value), err
}

func TestConformance(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	wantErr(t, incr(t.Context(), claimed(t, server), fence(1), "loads both scripts"), nil)
	connect := func(tb testing.TB, s fencedstore.Store, opts *redis.Options) fencedstore.Store {
		tb.Helper()
		prefix := fencedstore.NewHolder()
		if k, ok := s.(keyed); ok {
			prefix = k.prefix
		}
		opts.Addr = server.DirectAddr()
		return keyed{open(tb, redis.NewClient(opts), prefix)}
	}
	storetest.Run(t, storetest.Harness{
		Reports: true,
		New:     func(tb testing.TB) fencedstore.Store { tb.Helper(); return connect(tb, nil, &redis.Options{}) },
		Reopen: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			return connect(tb, s, &redis.Options{})
		},
		LoseReply: func(tb testing.TB, s fencedstore.Store) fencedstore.Store {
			tb.Helper()
			return connect(tb, s, &redis.Options{MaxRetries: -1, Dialer: loseFirstReply(func([]byte) {})})
		},
	})
}

func TestResultsAreThoseOfAPlainPipeline(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	var cmds []redis.Cmder
	fill := func(p redis.Pipeliner) error {
		cmds = []redis.Cmder{
			p.Set(ctx, "s", "\x00\xff\"/ü", time.Hour), p.SetNX(ctx, "s", 1, time.Hour), p.SetNX(ctx, "t", 1, time.Hour),
			p.GetDel(ctx, "s"), p.GetDel(ctx, "s"), p.Expire(ctx, "t", time.Hour), p.IncrBy(ctx, "n", math.MaxInt64),
			p.DecrBy(ctx, "m", 1e14-1), p.HIncrBy(ctx, "h", "f", -1e14-1), p.IncrByFloat(ctx, "f", 0.1), p.ZIncrBy(ctx, "z", 1.5, "m"),
			p.RPush(ctx, "l", make([]any, MaxArgs-2)...), p.LPopCount(ctx, "l", 2), p.SPopN(ctx, "none", 2), p.MSet(ctx, "a", 1, "b", 2),
			p.XAdd(ctx, &redis.XAddArgs{Stream: "x", ID: "1-1", Values: []string{"k", "v"}}), p.XGroupCreate(ctx, "x", "g", "0"),
			p.XAck(ctx, "x", "g", "1-1"), p.Do(ctx, "DEL", "a", "b"),
		}
		return nil
	}
	plain := claimed(t, server)
	_, err := plain.client.Pipelined(ctx, fill)
	wantErr(t, err, redis.Nil)
	want := cmds
	retrying := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: loseFirstReply(func([]byte) {})}), "")
	for _, s := range []*Store{plain, retrying} {
		server.Do(t, "FLUSHALL")
		wantErr(t, errors.Join(plain.Claim(ctx, fence(1)), s.Pipelined(ctx, fence(1), fill)), nil)
		for i, got := range cmds {
			if got.String() != want[i].String() {
				t.Errorf("got %.80q, want %.80q", got, want[i])
			}
		}
	}
}

func TestKeySpecsAgreeWithRedis(t *testing.T) {
	t.Parallel()
	s := claimed(t, testenv.NewRedis(t))
	for name, spec := range keySpecs {
		if spec.last == MaxArgs {
			spec.last = -1
		}
		reply, err := s.client.Do(t.Context(), "COMMAND", "INFO", strings.Replace(name, "xgroup", "xgroup|create", 1)).Slice()
		wantErr(t, err, nil)
		if info, _ := reply[0].([]any); len(info) < 6 || !reflect.DeepEqual(info[3:6], []any{int64(spec.first), int64(spec.last), int64(spec.step)}) {
			t.Errorf("%s: we have %v, Redis has %v", name, spec, info)
		}
	}
}

func TestBadInputSendsNothing(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	after := func(bad func(redis.Pipeliner)) error {
		return s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error { p.Incr(ctx, "n"); bad(p); return nil })
	}
	for _, bad := range []func(redis.Pipeliner){
		func(p redis.Pipeliner) { p.FlushAll(ctx) },
		func(p redis.Pipeliner) { p.BLPop(ctx, 0, "l") },
		func(p redis.Pipeliner) { p.Del(ctx) },
		func(p redis.Pipeliner) { p.Del(ctx, "a", s.markKey("other")) },
		func(p redis.Pipeliner) { p.Do(ctx, "del", []byte("a")) },
		func(p redis.Pipeliner) { p.ZPopMin(ctx, "z") },
		func(p redis.Pipeliner) { p.RPush(ctx, "l", make([]any, MaxArgs)...) },
		func(p redis.Pipeliner) { _, _ = p.Pipeline().TxPipeline().Exec(ctx) },
		func(p redis.Pipeliner) { _, _ = p.Pipelined(ctx, nil) },
		func(p redis.Pipeliner) { _, _ = p.TxPipelined(ctx, nil) },
	} {
		wantErr(t, after(bad), fencedstore.ErrInvalidArgument)
	}
	if err := after(func(p redis.Pipeliner) { p.Set(ctx, "k", struct{}{}, 0) }); err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("a value that cannot be encoded: got %v", err)
	}
	wantValue(t, s, "n", "")
	for client, prefix := range map[redis.UniversalClient]string{nil: "", (*redis.Client)(nil): "", &redis.Ring{}: "", s.client: "{a}"} {
		_, err := New(client, &Options{Prefix: prefix})
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
}

func TestFailedCommandStopsTheRest(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	var first, last *redis.IntCmd
	err := s.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error {
		first, _, last = p.Incr(ctx, "n"), p.LPush(ctx, "n", 1), p.Incr(ctx, "n")
		return nil
	})
	if e, ok := errors.AsType[*CommandError](err); !ok || e.Index != 1 || !redis.HasErrorPrefix(err, "WRONGTYPE") || first.Val() != 1 {
		t.Errorf("got %v after %v", err, first)
	}
	wantErr(t, last.Err(), ErrCommand)
	wantValue(t, s, "n", "1")
}

func TestFormat1OpensAndOthersAreLeftAlone(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	s := claimed(t, server)
	server.Do(t, "HSET", "fencedstore:{r}:r", "mark", "0000000000000000041:aaa9402664f1a41f40ebbc52c9993eb6")
	wantErr(t, incr(ctx, s, fence(41), "n"), nil)
	for _, mark := range []string{":2:later", "0", "0:" + strings.Repeat("a", 50)} {
		server.Do(t, "HSET", "fencedstore:{r}:r", "mark", mark)
		wantErr(t, s.Claim(ctx, fence(42)), ErrCorrupt)
		wantErr(t, incr(ctx, s, fence(41), "n"), ErrCorrupt)
	}
}

func TestClusterKeepsMarkAndDataInOneSlot(t *testing.T) {
	t.Parallel()
	nodes, ctx := testenv.NewRedisCluster(t, 3), t.Context()
	s := open(t, redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...)}), "")
	wantErr(t, s.Check(ctx), nil)
	for resource, key := range map[string]string{"b": "b", "orders": "{orders}:n", "cart/{7}": "user:{7}", "a{b": "a{b", "a}": "{a_}"} {
		old, newer := fence(1), fence(2)
		old.Resource, newer.Resource = resource, resource
		wantErr(t, errors.Join(s.Claim(ctx, old), s.Claim(ctx, newer), incr(ctx, s, newer, key)), nil)
		wantErr(t, incr(ctx, s, old, key), fencedstore.ErrStale)
		wantErr(t, incr(ctx, s, newer, "elsewhere"), fencedstore.ErrInvalidArgument)
	}
	f, want := fencedstore.Fence{Resource: "b", ID: 2, Holder: "h"}, 2
	testenv.MoveSlot(t, nodes, "3300", 0, 1, func(string) {
		if incr(ctx, s, f, "b") == nil {
			want++
		}
		if incr(ctx, s, fencedstore.Fence{Resource: "b", ID: 1, Holder: "h"}, "b") == nil {
			t.Error("a stale write passed during the migration")
		}
	})
	wantErr(t, incr(ctx, s, f, "b"), nil)
	wantValue(t, s, "b", fmt.Sprint(want))
	nodes[2].Do(t, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	wantErr(t, s.Check(ctx), ErrEviction)
}

func FuzzMark(f *testing.F) {
	f.Add(formatMark(fence(7)))
	f.Add("a{}{b}")
	f.Fuzz(func(t *testing.T, text string) {
		err := refusal(fence(5), "k", text)
		if e, ok := errors.AsType[*fencedstore.StaleError](err); err == nil || ok && !strings.HasPrefix(text, fmt.Sprintf("%019d:", e.Newest)) {
			t.Errorf("mark %q: got %v", text, err)
		}
		if tag := hashTag(text); tag != "" && !strings.Contains(tag, "}") && hashTag(new(Store).markKey(text)) != tag {
			t.Errorf("the mark of %q is in another slot", text)
		}
	})
}
