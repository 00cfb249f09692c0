package redisstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/storetest"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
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
	return openWith(tb, client, &Options{Prefix: prefix})
}

func openWith(tb testing.TB, client redis.UniversalClient, opts *Options) *Store {
	tb.Helper()
	tb.Cleanup(func() { _ = client.Close() })
	s, err := New(client, opts)
	wantErr(tb, err, nil)
	return s
}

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

func storeOf(s fencedstore.Store) *Store {
	k, _ := s.(keyed)
	return k.Store
}

func (k keyed) Write(ctx context.Context, f fencedstore.Fence, key string, value []byte) error {
	return k.Pipelined(ctx, f, func(p redis.Pipeliner) error {
		if value == nil {
			return p.Del(ctx, k.prefix+key).Err()
		}
		return p.Set(ctx, k.prefix+key, value, 0).Err()
	})
}

func (k keyed) Read(ctx context.Context, key string) ([]byte, error) {
	// Store has no Read method, so this adapter must validate the context itself.
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	value, err := k.client.Get(ctx, k.prefix+key).Result()
	if errors.Is(err, redis.Nil) {
		err = fencedstore.ErrNotFound
	}
	return []byte(value), err
}

func TestConformance(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t, "--repl-diskless-sync-delay", "0")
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
	h := storetest.Harness{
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
		NilContext: true,
		Interrupt: func(tb testing.TB, s fencedstore.Store, meanwhile func()) fencedstore.Store {
			tb.Helper()
			return connect(tb, s, &redis.Options{Dialer: loseFirstReply(func([]byte) { meanwhile() })})
		},
		ReadOnly: func(tb testing.TB, s fencedstore.Store) (fencedstore.Store, func()) {
			tb.Helper()
			replica := testenv.NewRedis(tb)
			host, port, _ := strings.Cut(server.DirectAddr(), ":")
			replica.Do(tb, "REPLICAOF", host, port)
			k := keyed{open(tb, redis.NewClient(&redis.Options{Addr: replica.DirectAddr()}), storeOf(s).prefix)}
			testenv.Eventually(tb, time.Minute, "the claim is replicated", func() bool {
				return len(k.client.Keys(tb.Context(), k.prefix+"*").Val()) > 0
			})
			return k, func() {}
		},
		Forget: func(tb testing.TB, s fencedstore.Store) (int64, error) {
			tb.Helper()
			backdate(tb, storeOf(s))
			return storeOf(s).Forget(tb.Context(), time.Hour, nil)
		},
		Check: func(tb testing.TB, unsafe bool) error {
			tb.Helper()
			args := []string{"--appendonly", "yes", "--appendfsync", "always"}
			if unsafe {
				args = nil
			}
			if warnings := checkWarnings(tb, testenv.NewRedis(tb, args...)); warnings != "" {
				return errors.New(warnings)
			}
			return nil
		},
	}
	storetest.Run(t, h)
	reusetest.Run(t, h)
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

func TestCommandSpecsAgreeWithRedis(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	special := map[string][]any{"xreadgroup": {"group", "streams", "block", "count", "1", "STREAMS", "a", "b", ">", ">"}}
	for _, name := range []string{"lmpop", "zmpop"} {
		special[name] = []any{"2", "a", "b", "min"}
	}
	for _, name := range []string{"zdiffstore", "zinterstore", "zunionstore"} {
		special[name] = []any{"a", "2", "b", "c", "aggregate", "max"}
	}
	special["msetex"] = []any{"2", "a", "1", "b", "2", "ex", "10"}
	newer := map[string]bool{"delex": true, "delifeq": true, "msetex": true, "xackdel": true, "xcfgset": true, "xdelex": true}
	for name, spec := range commandSpecs {
		reply, err := s.client.Do(ctx, "COMMAND", "INFO", name).Slice()
		wantErr(t, err, nil)
		info, _ := reply[0].([]any)
		// Match HEXPIRE and its relatives. Older servers lack them, and their flags vary by
		// version.
		isFieldExpiry := name[0] == 'h' && spec.arity <= -5
		if info == nil && (isFieldExpiry || newer[name]) {
			continue
		}
		// Before Redis 7.2, ZRANK and ZREVRANK have no WITHSCORE option, so their arity is fixed.
		if strings.HasSuffix(name, "rank") && info[1] == int64(3) {
			spec.arity = 3
		}
		flags := fmt.Sprint(info[2])
		grows := strings.Contains(flags, "denyoom") || !strings.Contains(flags, "write") || isFieldExpiry && spec.needsMemory
		if info[1] != int64(spec.arity) || grows != spec.needsMemory || strings.Contains(flags, "noscript") {
			t.Errorf("%s: we have arity %d and grows %t, Redis has %v", name, spec.arity, spec.needsMemory, info[1:3])
		}
		var words []any
		for word := range strings.SplitSeq(name, "|") {
			words = append(words, word)
		}
		words = append(words, special[name]...)
		for special[name] == nil && len(words) < max(spec.arity, 2-spec.arity) {
			words = append(words, fmt.Sprint("word", len(words)))
		}
		want, _ := s.client.Do(ctx, append([]any{"COMMAND", "GETKEYS"}, words...)...).Slice()
		if got := spec.keys(words); !reflect.DeepEqual(got, want) {
			t.Errorf("%v: we have the keys %v, Redis has %v", words, got, want)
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
		func(p redis.Pipeliner) { p.Do(ctx, "del", []byte(s.floorKey("", false))) },
		func(p redis.Pipeliner) { p.Do(ctx, "msetex", 2, "a", 1, s.markKey("other"), 2) },
		func(p redis.Pipeliner) { p.Do(ctx, "del", true) },
		func(p redis.Pipeliner) { p.Do(ctx, "xgroup", "create", "x") },
		func(p redis.Pipeliner) { p.SAdd(ctx, "set", []string{}) },
		func(p redis.Pipeliner) { p.Set(ctx, "k", struct{}{}, 0) },
		func(p redis.Pipeliner) { p.ZRankWithScore(ctx, "z", "m") },
		func(p redis.Pipeliner) { p.BitField(ctx, "k", "get", "i64", 0) },
		func(p redis.Pipeliner) { p.XReadGroup(ctx, &redis.XReadGroupArgs{Streams: []string{"x", ">"}}) },
		func(p redis.Pipeliner) { p.MSetNX(ctx, make([]string, MaxArgs)) },
		func(p redis.Pipeliner) { _, _ = p.Pipeline().TxPipeline().Exec(ctx) },
		func(p redis.Pipeliner) { _, _ = p.Pipelined(ctx, nil) },
		func(p redis.Pipeliner) { _, _ = p.TxPipelined(ctx, nil) },
	} {
		wantErr(t, after(bad), fencedstore.ErrInvalidArgument)
	}
	wantValue(t, s, "n", "")
	for client, prefix := range map[redis.UniversalClient]string{nil: "", (*redis.Client)(nil): "", &redis.Ring{}: "", s.client: "{a}"} {
		_, err := New(client, &Options{Prefix: prefix})
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
	_, err := New(s.client, &Options{ReceiptTTL: time.Microsecond})
	wantErr(t, err, fencedstore.ErrInvalidArgument)
}

func TestNilContextIsAnInvalidArgument(t *testing.T) {
	t.Parallel()
	s := claimed(t, testenv.NewRedis(t))
	var none context.Context
	_, forgetErr := s.Forget(none, time.Hour, nil)
	_, durabilityErr := s.CheckDurability(none)
	for _, err := range []error{s.Claim(none, fence(1)), incr(none, s, fence(1), "n"), s.Check(none), forgetErr, durabilityErr} {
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
		t.Errorf("got %v after %v, want a CommandError with WRONGTYPE at index 1 after a result of 1", err, first)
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
	s := openWith(t, restrictedCluster(t, nodes, "~* &* +incr +publish"), &Options{Logger: slog.New(slog.DiscardHandler)})
	wantErr(t, s.Check(ctx), nil)
	if findings, err := s.CheckDurability(ctx); err != nil || len(findings) != len(nodes) {
		t.Errorf("got %v, %v, want a finding for each node", findings, err)
	}
	for resource, key := range map[string]string{"b": "b", "orders": "{orders}:n", "cart/{7}": "user:{7}", "a{b": "a{b", "a}": "{a_}"} {
		old, newer := fence(1), fence(2)
		old.Resource, newer.Resource = resource, resource
		wantErr(t, errors.Join(s.Claim(ctx, old), s.Claim(ctx, newer), incr(ctx, s, newer, key)), nil)
		wantErr(t, incr(ctx, s, old, key), fencedstore.ErrStale)
		wantErr(t, incr(ctx, s, newer, "elsewhere"), fencedstore.ErrInvalidArgument)
		wantErr(t, s.Pipelined(ctx, newer, func(p redis.Pipeliner) error { return p.Publish(ctx, "elsewhere", "").Err() }), nil)
		wantErr(t, s.Pipelined(ctx, newer, func(p redis.Pipeliner) error { return p.SPublish(ctx, "elsewhere", "").Err() }), fencedstore.ErrInvalidArgument)
	}
	f, want := fencedstore.Fence{Resource: "b", ID: 2, Holder: "h"}, 2
	testenv.MoveSlot(t, nodes, "3300", 0, 1, func(step string) {
		// While a slot migrates, Redis may answer TRYAGAIN to a script that names a missing key. A
		// claim and an empty pipeline must succeed anyway.
		f.ID++
		if err := errors.Join(s.Claim(ctx, f), s.Pipelined(ctx, f, func(redis.Pipeliner) error { return nil })); err != nil {
			t.Errorf("%s: %v", step, err)
		}
		if err := incr(ctx, s, f, "b"); err == nil {
			want++
		} else {
			wantRejected(t, err, "TRYAGAIN")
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
		err := markRefusal(fence(5), "k", text)
		if e, ok := errors.AsType[*fencedstore.StaleError](err); err == nil || ok && !strings.HasPrefix(text, fmt.Sprintf("%019d:", e.Newest)) {
			t.Errorf("mark %q: got %v, want a refusal, with the mark's ID as Newest if it is a StaleError", text, err)
		}
		if key := new(Store).markKey(text); text != "" && slotOf(new(Store).floorKey(key, true)) != slotOf(key) {
			t.Errorf("the floor of %q is in another slot", text)
		}
		if floorRefusal(fence(5), "k", text) == nil {
			t.Errorf("floor %q: got no refusal", text)
		}
		if tag := hashTag(text); tag != "" && !strings.Contains(tag, "}") && hashTag(new(Store).markKey(text)) != tag {
			t.Errorf("the mark of %q is in another slot", text)
		}
	})
}

// FuzzCommand checks that newBatch never panics, and that no part of a split command exceeds
// MaxArgs.
func FuzzCommand(f *testing.F) {
	for _, seed := range []string{"zunionstore a 9 b", "xreadgroup group g c streams a >", "bitfield k get u54 0", "lmpop -1 a b", "zadd k nx 1 a", "xack s g 1-1"} {
		f.Add(seed, uint16(0))
		f.Add(seed, uint16(MaxArgs))
	}
	f.Fuzz(func(t *testing.T, text string, padding uint16) {
		var words []any
		for word := range strings.SplitSeq(text+strings.Repeat(" 1", int(padding)%(2*MaxArgs)), " ") {
			words = append(words, word)
		}
		b, err := newBatch([]redis.Cmder{redis.NewCmd(t.Context(), words...)}, DefaultPrefix)
		if err != nil {
			wantErr(t, err, fencedstore.ErrInvalidArgument)
			return
		}
		for args := b.args; len(args) > 0; {
			n, _ := args[0].(int)
			if n < 2 || n > MaxArgs {
				t.Fatalf("a part has %d words", n)
			}
			args = args[1+n:]
		}
	})
}

func TestStoreWorksWithOnlyFIPSAlgorithms(t *testing.T) {
	t.Parallel()
	if verdict, output := testenv.RunTest(t, "TestFailedCommandStopsTheRest", "GODEBUG=fips140=only"); verdict == testenv.Fail {
		t.Error(output)
	}
}
