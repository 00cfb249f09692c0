package redisstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// generator queues random commands, reproducibly for a given seed. It avoids commands whose results
// depend on the server's clock or randomness.
type generator struct {
	*rand.Rand
	raw bool // also queue raw commands with Pipeliner.Do
}

func pick[T any](g generator, from ...T) T { return from[g.IntN(len(from))] }

// key returns a key of the given Redis type or, rarely, of a random type to provoke WRONGTYPE.
func (g generator) key(kind string) string {
	if g.IntN(40) == 0 {
		kind = pick(g, "str", "num", "hash", "list", "set", "zset", "stream")
	}
	return kind + pick(g, "1", "2")
}

func (g generator) word() string { return pick(g, "a", "b", "c", "", "7", "OK", "\x00\xff\"/ü") }

// words returns up to three random words. An empty list is rare, and invalid for most commands.
func (g generator) words() []string {
	words := make([]string, (g.IntN(30)+9)/10)
	for i := range words {
		words[i] = g.word()
	}
	return words
}

func (g generator) number() int64 {
	return pick[int64](g, 1, -2, 1e14, -1e14-1, 1<<53+1, math.MaxInt64)
}

func (g generator) score() float64 { return pick(g, 0, 1, -2.5, 0.1, 1e17, math.Inf(1)) }

func (g generator) id() string { return fmt.Sprintf("%d-1", g.IntN(40)) }

func (g generator) queue(ctx context.Context, p redis.Pipeliner) {
	k, w, never := g.key, g.word, time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	z := func() redis.Z { return redis.Z{Score: g.score(), Member: w()} }
	zstore := func() *redis.ZStore { return &redis.ZStore{Keys: []string{k("zset"), k("zset")}, Aggregate: "MAX"} }
	choices := []func(){
		func() { p.Set(ctx, k("str"), pick[any](g, w(), 1.5, true, nil, []byte("x"), never), 0) },
		func() { p.SetNX(ctx, k("str"), w(), 0); p.SetXX(ctx, k("str"), w(), 0) },
		func() { p.SetArgs(ctx, k("str"), w(), redis.SetArgs{Get: g.IntN(2) == 0, Mode: "xx", ExpireAt: never}) },
		func() { p.Get(ctx, k("str")); p.MGet(ctx, k("str"), k("num")); p.StrLen(ctx, k("str")) },
		func() { p.GetDel(ctx, k("str")); p.Append(ctx, k("str"), w()); p.GetSet(ctx, k("str"), w()) },
		func() { p.MSet(ctx, k("str"), w(), k("str"), w()); p.MSetNX(ctx, k("str"), w()) },
		func() { p.SetBit(ctx, k("str"), 9, 1); p.BitOpOr(ctx, k("str"), k("str"), k("str")) },
		func() { p.BitField(ctx, k("str"), "incrby", "u53", 0, g.number(), "get", "i8", 0) },
		func() { p.IncrBy(ctx, k("num"), g.number()); p.DecrBy(ctx, k("num"), g.number()) },
		func() { p.Incr(ctx, k("num")); p.IncrByFloat(ctx, k("float"), 0.1) },
		func() { p.Del(ctx, k(pick(g, "str", "num", "set", "list"))); p.Exists(ctx, k("str"), k("set")) },
		func() { p.ExpireAt(ctx, k("list"), never); p.Persist(ctx, k("list")); p.TTL(ctx, k("lasting")) },
		func() { p.Copy(ctx, k("hash"), k("hash"), 0, true); p.Rename(ctx, k("list"), k("list")) },
		func() { p.HSet(ctx, k("hash"), g.words()) },
		func() { p.HSet(ctx, k("hash"), w(), w()); p.HIncrBy(ctx, k("hash"), "n", g.number()) },
		func() { p.HDel(ctx, k("hash"), g.words()...); p.HSetNX(ctx, k("hash"), w(), w()) },
		func() { p.HGetAll(ctx, k("hash")); p.HMGet(ctx, k("hash"), w(), w()); p.HExists(ctx, k("hash"), w()) },
		func() { p.RPush(ctx, k("list"), g.words()); p.LPush(ctx, k("list"), w()) },
		func() { p.LPop(ctx, k("list")); p.RPopCount(ctx, k("list"), 2); p.LRange(ctx, k("list"), 0, -1) },
		func() { p.LMove(ctx, k("list"), k("list"), "left", "right"); p.LTrim(ctx, k("list"), 0, 3) },
		func() {
			p.LMPop(ctx, "left", 2, k("list"), k("list"))
			p.LPosCount(ctx, k("list"), w(), 2, redis.LPosArgs{})
		},
		func() { p.Del(ctx, k("set")); p.SAdd(ctx, k("set"), g.words()) },
		func() {
			p.SAdd(ctx, k("set"), w(), w())
			p.SRem(ctx, k("set"), w())
			p.SMove(ctx, k("set"), k("set"), w())
		},
		func() { p.SUnionStore(ctx, k("set"), k("set"), k("set")); p.SMIsMember(ctx, k("set"), w(), w()) },
		func() { p.SMembersMap(ctx, k("set")); p.SCard(ctx, k("set")); p.SPopN(ctx, "none", 2) },
		func() { p.ZAdd(ctx, k("zset"), z(), z()); p.ZAddGT(ctx, k("zset"), z()) },
		func() { p.ZIncrBy(ctx, k("zset"), g.score(), w()); p.ZScore(ctx, k("zset"), w()) },
		func() { p.ZPopMin(ctx, k("zset")); p.ZPopMax(ctx, k("zset"), 2) },
		func() { p.ZMPop(ctx, "min", 2, k("zset"), k("zset")); p.ZMScore(ctx, k("zset"), w(), w()) },
		func() { p.ZUnionStore(ctx, k("zset"), zstore()); p.ZInterStore(ctx, k("zset"), zstore()) },
		func() { p.ZDiffStore(ctx, k("zset"), k("zset"), k("zset")); p.ZRem(ctx, k("zset"), g.words()) },
		func() { p.ZRangeWithScores(ctx, k("zset"), 0, -1); p.ZRank(ctx, k("zset"), w()) },
		func() { p.GeoAdd(ctx, k("geo"), &redis.GeoLocation{Name: w(), Longitude: 13.4, Latitude: 52.5}) },
		func() {
			p.PFAdd(ctx, k("hll"), g.words())
			p.PFMerge(ctx, k("hll"), k("hll"))
			p.PFCount(ctx, k("hll"))
		},
		func() { p.Publish(ctx, "news", w()); p.Type(ctx, k("set")) },
	}
	choices = append(choices, g.streamCommands(ctx, p)...)
	if g.raw {
		choices = append(choices,
			func() { p.Do(ctx, "INCRBY", []byte(k("num")), g.number()); p.Do(ctx, "zpopmin", k("zset")) },
			func() { p.Do(ctx, "set", k("str"), w(), pick(g, "get", "nx", "nonsense")); p.Do(ctx, "get", k("num")) },
			func() { p.Do(ctx, pick(g, "incr", "hget", "nonsense"), k("num")) },
		)
	}
	pick(g, choices...)()
}

func (g generator) streamCommands(ctx context.Context, p redis.Pipeliner) []func() {
	k, w := g.key, g.word
	claim := func() *redis.XClaimArgs {
		return &redis.XClaimArgs{Stream: k("stream"), Group: "g", Consumer: "d", Messages: []string{g.id(), g.id()}}
	}
	autoClaim := func() *redis.XAutoClaimArgs {
		return &redis.XAutoClaimArgs{Stream: k("stream"), Group: "g", Consumer: "e", Start: "0", Count: 2}
	}
	return []func(){
		func() { p.XAdd(ctx, &redis.XAddArgs{Stream: k("stream"), ID: g.id(), Values: []string{w(), w()}}) },
		func() { p.XGroupCreateMkStream(ctx, k("stream"), "g", "0") },
		func() {
			p.XReadGroup(ctx, &redis.XReadGroupArgs{Group: "g", Consumer: "c", Streams: []string{k("stream"), pick(g, ">", "0")}, Block: -1})
		},
		func() {
			p.XAck(ctx, k("stream"), "g", g.id())
			p.XDel(ctx, k("stream"), g.id())
			p.XRange(ctx, k("stream"), "-", "+")
		},
		func() { p.XClaim(ctx, claim()); p.XClaimJustID(ctx, claim()) },
		func() { p.XAutoClaim(ctx, autoClaim()); p.XAutoClaimJustID(ctx, autoClaim()) },
	}
}

func result(cmd redis.Cmder) string {
	err := cmd.Err()
	if e, ok := errors.AsType[*CommandError](err); ok {
		err = e.Err
	}
	var values []any
	for _, v := range reflect.ValueOf(cmd).MethodByName("Val").Call(nil) {
		values = append(values, v.Interface())
	}
	return fmt.Sprintf("%#v, %v", values, err)
}

// twins are two servers that should hold equal data. One gets commands through the Store's
// Pipelined, the other through go-redis' MULTI/EXEC.
type twins struct {
	store *Store
	plain *redis.Client
}

func newTwins(t *testing.T, client redis.Options, opts *Options) twins {
	t.Helper()
	ours, theirs := client, redis.Options{Addr: testenv.NewRedis(t).DirectAddr(), Protocol: client.Protocol}
	ours.Addr = testenv.NewRedis(t).DirectAddr()
	tw := twins{openWith(t, redis.NewClient(&ours), opts), redis.NewClient(&theirs)}
	t.Cleanup(func() { _ = tw.plain.Close() })
	wantErr(t, tw.store.Claim(t.Context(), fence(1)), nil)
	return tw
}

func TestEmptyRepliesEqualTxPipelined(t *testing.T) {
	t.Parallel()
	tw, ctx := newTwins(t, redis.Options{}, nil), t.Context()
	err := tw.compare(t, "missing keys", func(p redis.Pipeliner) {
		p.LMPop(ctx, "left", 2, "a", "b")
		p.ZMPop(ctx, "min", 2, "a", "b")
		p.LPop(ctx, "a")
		p.RPopCount(ctx, "a", 2)
		p.LMove(ctx, "a", "b", "left", "right")
		p.SPop(ctx, "a")
		p.ZPopMin(ctx, "a")
		p.GetDel(ctx, "a")
	})
	wantErr(t, err, nil)
}

// digests returns a value digest and the expiry time of each key, except the store's internal keys.
func digests(t *testing.T, c redis.UniversalClient) map[string]string {
	t.Helper()
	keys, err := c.Keys(t.Context(), "*").Result()
	wantErr(t, err, nil)
	keys = slices.DeleteFunc(keys, func(key string) bool { return strings.HasPrefix(key, DefaultPrefix) })
	p := c.Pipeline()
	for _, key := range keys {
		p.Do(t.Context(), "debug", "digest-value", key)
		p.Do(t.Context(), "pexpiretime", key)
	}
	cmds, err := p.Exec(t.Context())
	wantErr(t, err, nil)
	all := make(map[string]string)
	for i, key := range keys {
		all[key] = result(cmds[2*i]) + result(cmds[2*i+1])
	}
	return all
}

// compare runs the commands of fill on both servers, and checks that results and data are equal. It
// returns the error of Pipelined.
func (tw twins) compare(t *testing.T, name string, fill func(redis.Pipeliner)) error {
	t.Helper()
	var got []redis.Cmder
	err := tw.store.Pipelined(t.Context(), fence(1), func(p redis.Pipeliner) error {
		fill(p)
		got = p.Cmds()
		return nil
	})
	tx := tw.plain.TxPipeline()
	fill(tx)
	failure, failed := errors.AsType[*CommandError](err)
	all := slices.Clone(tx.Cmds())
	// Pipelined stops at the first error, but MULTI/EXEC does not. Drop the later commands from tx.
	if failed && !tw.store.continueOnError {
		tx.Discard()
		wantErr(t, tx.BatchProcess(t.Context(), all[:failure.Index+1]...), nil)
	}
	want, txErr := tx.Exec(t.Context())
	first := slices.IndexFunc(want, func(cmd redis.Cmder) bool { return cmd.Err() != nil && !errors.Is(cmd.Err(), redis.Nil) })
	switch {
	case redis.HasErrorPrefix(txErr, "EXECABORT"):
		isTooNew := func(cmd redis.Cmder) bool { return cmd.Name() != "nonsense" && !knows(t, tw.plain, cmd.Name()) }
		if slices.ContainsFunc(want, isTooNew) {
			wantRejected(t, err, "the server cannot run")
		} else if !errors.Is(err, fencedstore.ErrInvalidArgument) {
			t.Fatalf("%s: got %v for %.300v, which MULTI refuses; want ErrInvalidArgument", name, err, fmt.Sprint(want))
		}
		want = nil
	case failed && failure.Index != first, !failed && (err != nil || first >= 0):
		t.Fatalf("%s: got %v, want the result of %.300v", name, err, fmt.Sprint(want))
	}
	for i := range want {
		if result(got[i]) != result(want[i]) {
			t.Fatalf("%s: %.80s: got %.300s, want %.300s", name, fmt.Sprint(want[i].Args()), result(got[i]), result(want[i]))
		}
	}
	if ours, theirs := digests(t, tw.store.client), digests(t, tw.plain); !reflect.DeepEqual(ours, theirs) {
		t.Fatalf("%s: the data differs after %.300v", name, fmt.Sprint(got))
	}
	return err
}

func TestPipelinedEqualsTxPipelined(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		client redis.Options
		opts   *Options
	}{
		"defaults":        {},
		"ContinueOnError": {opts: &Options{ContinueOnError: true}},
		"RESP2":           {redis.Options{Protocol: 2}, &Options{ContinueOnError: true}},
		"from receipts":   {redis.Options{Dialer: loseEveryOtherReply(), MinRetryBackoff: -1, MaxRetryBackoff: -1}, &Options{ContinueOnError: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			tw := newTwins(t, c.client, c.opts)
			var passed, failed, refused int
			for seed := range uint64(400) {
				if seed%50 == 0 { // start over, so that streams and counters do not grow forever
					wantErr(t, errors.Join(tw.plain.FlushAll(t.Context()).Err(), tw.store.client.FlushAll(t.Context()).Err()), nil)
					wantErr(t, tw.store.Claim(t.Context(), fence(1)), nil)
				}
				err := tw.compare(t, fmt.Sprint("seed ", seed), func(p redis.Pipeliner) {
					g := generator{rand.New(rand.NewPCG(seed, uint64(len(name)))), c.client.Protocol == 2}
					for range g.IntN(8) {
						g.queue(t.Context(), p)
					}
				})
				switch {
				case err == nil:
					passed++
				case errors.Is(err, ErrCommand):
					failed++
				default:
					refused++
				}
			}
			if min(passed, failed, refused) < 5 {
				t.Errorf("%d lists passed, %d failed and %d were refused: want some of each", passed, failed, refused)
			}
		})
	}
}

// newerCommands returns commands and options that some supported servers lack.
func newerCommands(ctx context.Context, c *redis.Client) []redis.Cmder {
	const never int64 = 7_000_000_000 // a Unix time far in the future
	p := c.Pipeline()
	p.HSetEXWithArgs(ctx, "hash", &redis.HSetEXOptions{ExpirationType: redis.HSetEXExpirationEXAT, ExpirationVal: never}, "c", "3")
	p.HGetEXWithArgs(ctx, "hash", &redis.HGetEXOptions{ExpirationType: redis.HGetEXExpirationEXAT, ExpirationVal: never}, "a", "none")
	p.HExpireAt(ctx, "hash", time.Unix(never, 0), "b", "none")
	p.HPersist(ctx, "hash", "b", "none")
	p.HGetDel(ctx, "hash", "none", "a")
	p.XAckDel(ctx, "stream", "g", "ACKED", "1-1", "9-1")
	p.XAckDel(ctx, "hash", "g", "KEEPREF", "1-1")
	p.XDelEx(ctx, "stream", "ACKED", "2-1")
	p.XDelEx(ctx, "stream", "DELREF", "2-1", "9-1")
	p.XTrimMaxLenMode(ctx, "stream", 0, "DELREF")
	p.XAdd(ctx, &redis.XAddArgs{Stream: "stream", ID: "4-1", MaxLen: 1, Mode: "ACKED", Values: []string{"f", "v"}})
	p.BitOpDiff(ctx, "bits", "a", "b")
	return append(p.Cmds(),
		redis.NewStatusCmd(ctx, "xcfgset", "stream", "idmp-maxsize", 10),
		redis.NewStatusCmd(ctx, "set", "a", "new", "ifeq", "other"),
		redis.NewStringCmd(ctx, "set", "a", "new", "ifeq", "1", "get"),
		redis.NewStatusCmd(ctx, "set", "a", "newer", "ifne", "1"),
		redis.NewIntCmd(ctx, "delex", "b", "ifeq", "other"),
		redis.NewIntCmd(ctx, "delex", "b", "ifeq", "2"),
		redis.NewCmd(ctx, "delifeq", "c", "other"),
		redis.NewCmd(ctx, "delifeq", "c", "3"),
		redis.NewIntCmd(ctx, "msetex", 2, "a", "x", "d", "y", "nx"),
		redis.NewIntCmd(ctx, "msetex", 2, "a", "x", "d", "y", "exat", never),
		redis.NewIntCmd(ctx, "msetex", 2, "a", "too few"),
	)
}

func knows(t *testing.T, c redis.UniversalClient, name string) bool {
	t.Helper()
	info, err := c.Do(t.Context(), "COMMAND", "INFO", name).Slice()
	wantErr(t, err, nil)
	return info[0] != nil
}

func TestNewerCommandsEqualTxPipelined(t *testing.T) {
	t.Parallel()
	for name, client := range map[string]redis.Options{
		"defaults":      {},
		"RESP2":         {Protocol: 2},
		"from receipts": {Dialer: loseEveryOtherReply(), MinRetryBackoff: -1, MaxRetryBackoff: -1},
	} {
		tw, ctx := newTwins(t, client, nil), t.Context()
		wantErr(t, tw.compare(t, name, func(p redis.Pipeliner) {
			p.MSet(ctx, "a", 1, "b", 2, "c", 3)
			p.HSet(ctx, "hash", "a", 1, "b", 2)
			p.XGroupCreateMkStream(ctx, "stream", "g", "0")
			for _, id := range []string{"1-1", "2-1", "3-1"} {
				p.XAdd(ctx, &redis.XAddArgs{Stream: "stream", ID: id, Values: []string{"f", "v"}})
			}
			p.XReadGroup(ctx, &redis.XReadGroupArgs{Group: "g", Consumer: "c", Streams: []string{"stream", ">"}, Block: -1})
		}), nil)
		for i, cmd := range newerCommands(ctx, tw.plain) {
			if client.Dialer != nil && !knows(t, tw.plain, cmd.Name()) {
				continue // a rejected call saves no reply for the retry to find
			}
			_ = tw.compare(t, name, func(p redis.Pipeliner) {
				p.Incr(ctx, "before")
				wantErr(t, p.Process(ctx, newerCommands(ctx, tw.plain)[i]), nil)
				p.Incr(ctx, "after")
			})
		}
	}
}

// longLists returns argument lists of 10,000 items each, in which some names occur twice.
func longLists() (names, ids []string, scored []redis.Z, places []*redis.GeoLocation) {
	for i := range 10_000 {
		names, ids = append(names, fmt.Sprint(i%9000)), append(ids, fmt.Sprint(i, "-1"))
		scored = append(scored, redis.Z{Score: float64(i), Member: names[i]})
		places = append(places, &redis.GeoLocation{Name: names[i], Longitude: float64(i) / 100})
	}
	return names, ids, scored, places
}

func TestLongCommandsEqualTxPipelined(t *testing.T) {
	t.Parallel()
	tw, ctx := newTwins(t, redis.Options{}, &Options{ContinueOnError: true}), t.Context()
	names, ids, scored, places := longLists()
	for name, fill := range map[string]func(redis.Pipeliner){
		"sets": func(p redis.Pipeliner) {
			p.SAdd(ctx, "set", names)
			p.SRem(ctx, "set", names[:8500])
			p.SMIsMember(ctx, "set", names)
			p.PFAdd(ctx, "hll", names[:9000])
			p.PFAdd(ctx, "hll", names)
		},
		"lists": func(p redis.Pipeliner) {
			p.LPushX(ctx, "list", names)
			p.RPush(ctx, "list", names)
			p.LPush(ctx, "list", names)
		},
		"hashes": func(p redis.Pipeliner) {
			p.HSet(ctx, "hash", names)
			p.HMSet(ctx, "hash", ids)
			p.HMGet(ctx, "hash", names...)
			p.HDel(ctx, "hash", names[1000:]...)
		},
		"sorted sets": func(p redis.Pipeliner) {
			p.ZAdd(ctx, "zset", scored[:5000]...)
			p.ZAddArgs(ctx, "zset", redis.ZAddArgs{GT: true, Ch: true, Members: scored})
			p.ZRem(ctx, "zset", names[:8000])
			p.GeoAdd(ctx, "geo", places...)
		},
		"keys": func(p redis.Pipeliner) {
			p.MSet(ctx, names)
			p.MGet(ctx, names...)
			p.Exists(ctx, names...)
			p.Del(ctx, names[10:]...)
		},
		"streams": func(p redis.Pipeliner) {
			p.XAdd(ctx, &redis.XAddArgs{Stream: "stream", ID: "9999-1", Values: names[:2]})
			p.XAck(ctx, "stream", "g", ids...)
			p.XDel(ctx, "stream", ids...)
		},
	} {
		wantErr(t, tw.compare(t, name, fill), nil)
	}
	wantErr(t, tw.compare(t, "wrong type", func(p redis.Pipeliner) { p.SAdd(ctx, "list", names); p.Incr(ctx, "n") }), ErrCommand)

	// Each command has one bad or missing argument. The Store splits long commands, but must reject
	// these as a whole, as Redis would.
	for _, fill := range []func(redis.Pipeliner){
		func(p redis.Pipeliner) { p.ZAdd(ctx, "new", append(scored, redis.Z{Score: math.NaN()})...) },
		func(p redis.Pipeliner) { p.GeoAdd(ctx, "new", append(places, &redis.GeoLocation{Latitude: 89})...) },
		func(p redis.Pipeliner) { p.HSet(ctx, "new", names[1:]) },
		func(p redis.Pipeliner) { p.XDel(ctx, "stream", append(ids, "1-x")...) },
	} {
		wantErr(t, tw.store.Pipelined(ctx, fence(1), func(p redis.Pipeliner) error { fill(p); return nil }), fencedstore.ErrInvalidArgument)
	}
}

func TestPublishReachesSubscribersOnce(t *testing.T) {
	t.Parallel()
	const channel = "news/of/the/day"
	server := testenv.NewRedis(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	sub := claimed(t, server).client.Subscribe(ctx, channel)
	defer func() { _ = sub.Close() }()
	_, err := sub.Receive(ctx)
	wantErr(t, err, nil)
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: loseEveryOtherReply()}), "")
	publish := func(f fencedstore.Fence, text string) error {
		return s.Pipelined(ctx, f, func(p redis.Pipeliner) error { return p.Publish(ctx, channel, text).Err() })
	}
	wantErr(t, publish(fence(1), "first"), nil)
	wantErr(t, publish(fence(1), "second"), nil)
	wantErr(t, publish(fence(1), "third"), nil)
	for _, want := range []string{"first", "second", "third"} {
		if got, err := sub.ReceiveMessage(ctx); err != nil || got.Payload != want {
			t.Fatalf("got %v, %v, want %s", got, err, want)
		}
	}
}
