package redisstore

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// hoursAgo returns the time-based fence ID that fencedlock would have issued n hours ago.
func hoursAgo(n int) int64 { return time.Now().Add(time.Duration(-n) * time.Hour).UnixMicro() }

func backdate(tb testing.TB, s *Store) {
	tb.Helper()
	primaries, err := s.primaries(tb.Context())
	wantErr(tb, err, nil)
	for _, p := range primaries {
		for _, key := range p.Keys(tb.Context(), globEscaper.Replace(s.prefix)+"{*}:*").Val() {
			wantErr(tb, p.HSet(tb.Context(), key, "claimed", hoursAgo(2)/1e6).Err(), nil)
		}
	}
}

func wantForgotten(t *testing.T, s *Store, opts *ForgetOptions, want int64) {
	t.Helper()
	if got, err := s.Forget(t.Context(), time.Hour, opts); got != want || err != nil {
		t.Fatalf("Forget: got %d, %v, want %d", got, err, want)
	}
}

func TestForgetKeepsHoldersRefused(t *testing.T) {
	t.Parallel()
	single, lone, nodes := testenv.NewRedis(t), testenv.NewRedisCluster(t, 1), testenv.NewRedisCluster(t, 3)
	plain := func(r *testenv.Redis) redis.UniversalClient { return redis.NewClient(&redis.Options{Addr: r.Addr()}) }
	clustered := func(nodes []*testenv.Redis) redis.UniversalClient {
		return redis.NewClusterClient(&redis.ClusterOptions{Addrs: testenv.Addrs(nodes...)})
	}
	sentinelLike := redis.NewClusterClient(&redis.ClusterOptions{ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
		return []redis.ClusterSlot{{End: slotCount - 1, Nodes: []redis.ClusterNode{{Addr: single.Addr()}}}}, nil
	}})
	// The first client calls Forget, and the second one claims and writes.
	for name, clients := range map[string][2]redis.UniversalClient{
		"one server [*]":                  {plain(single), plain(single)},
		"one server, two types of client": {plain(single), sentinelLike},
		"Cluster":                         {clustered(nodes), clustered(nodes)},
		"Cluster, plain janitor":          {plain(lone[0]), clustered(lone)},
		"Cluster, plain holder":           {clustered(lone), plain(lone[0])},
	} {
		janitor, s, ctx := open(t, clients[0], name), open(t, clients[1], name), t.Context()
		var fences []fencedstore.Fence
		for i := range 25 {
			f := fenceOn(strconv.Itoa(firstSlotTag+i), hoursAgo(3))
			fences = append(fences, f)
			wantErr(t, errors.Join(s.Claim(ctx, f), incr(ctx, s, f, f.Resource)), nil)
		}
		wantForgotten(t, janitor, nil, 0) // the IDs are old, but the claims are recent
		backdate(t, s)
		live := fenceOn("live", hoursAgo(4))
		wantErr(t, s.Claim(ctx, live), nil)
		for _, want := range []int64{10, 10, 5, 0} {
			wantForgotten(t, janitor, &ForgetOptions{Max: 10}, want)
		}
		for _, f := range fences {
			if n := s.client.Exists(ctx, s.markKey(f.Resource)).Val(); n != 0 {
				t.Fatalf("%s: the mark of %v is left", name, f)
			}
			wantErr(t, incr(ctx, s, f, f.Resource), fencedstore.ErrStale)
			wantErr(t, s.Claim(ctx, fenceOn(f.Resource, f.ID-1)), fencedstore.ErrStale)
			stale, ok := errors.AsType[*fencedstore.StaleError](s.Claim(ctx, f))
			if !ok {
				t.Fatalf("%s: %v has claimed again", name, f)
			}
			next := fenceOn(f.Resource, stale.Newest+1)
			wantErr(t, errors.Join(s.Claim(ctx, next), incr(ctx, s, next, f.Resource)), nil)
		}
		wantErr(t, errors.Join(s.Claim(ctx, live), incr(ctx, s, live, "live")), nil)
	}
}

func TestForgetEmptiesAFullServer(t *testing.T) {
	t.Parallel()
	clock, ctx := testenv.NewClock(t), t.Context()
	server := testenv.NewRedisWithClock(t, clock)
	s := open(t, redis.NewClient(&redis.Options{Addr: server.DirectAddr()}), "")
	for i := range DefaultForgetMax + 200 {
		wantErr(t, s.Claim(ctx, fenceOn(fmt.Sprint(i), hoursAgo(0))), nil)
	}
	server.Do(t, "HSET", s.markKey("undated"), "mark", formatMark(fence(7)))
	server.Do(t, "HSET", s.markKey("later"), "mark", ":2:later", "claimed", "1")
	server.Do(t, "CONFIG", "SET", "maxmemory", "1")
	clock.Set(t, 59*time.Minute)
	wantForgotten(t, s, nil, 0)
	clock.Set(t, 61*time.Minute)
	wantForgotten(t, s, nil, DefaultForgetMax)
	wantForgotten(t, s, nil, 200)
	if got := server.Do(t, "DBSIZE"); got != int64(3) {
		t.Errorf("got %v keys, want the floor and the two marks that cannot be forgotten", got)
	}
}

func TestForgetNeedsClocksOrOneCounter(t *testing.T) {
	t.Parallel()
	clock, ctx := testenv.NewClock(t), t.Context()
	server := testenv.NewRedisWithClock(t, clock)
	s, oneCounter := open(t, redis.NewClient(&redis.Options{Addr: server.Addr()}), ""), &ForgetOptions{OneCounter: true}
	// Store a claim without its time, as fenced 0.2.0 does.
	server.Do(t, "HSET", s.markKey("r"), "mark", formatMark(fence(7)))
	wantForgotten(t, s, oneCounter, 0)
	clock.Set(t, 2*time.Hour)
	_, err := s.Forget(ctx, time.Hour, nil)
	wantErr(t, err, ErrNumbering)
	wantForgotten(t, s, oneCounter, 1)
	wantErr(t, s.Claim(ctx, fenceOn("other", 7)), fencedstore.ErrStale)

	for id, opts := range map[int64]*ForgetOptions{hoursAgo(-24): nil, math.MaxInt64: oneCounter} {
		server.Do(t, "FLUSHALL")
		innocent := fenceOn("innocent", hoursAgo(3))
		wantErr(t, errors.Join(s.Claim(ctx, fence(id)), s.Claim(ctx, innocent)), nil)
		backdate(t, s)
		_, err := s.Forget(ctx, time.Hour, opts)
		wantErr(t, err, ErrNumbering)
		wantErr(t, incr(ctx, s, innocent, "n"), nil)
	}
	for age, opts := range map[time.Duration]*ForgetOptions{time.Minute: nil, time.Hour: {Max: -1}, 2 * time.Hour: {Max: DefaultForgetMax + 1}} {
		_, err := s.Forget(ctx, age, opts)
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
}

func TestForgetSparesAMarkThatWasClaimedMeanwhile(t *testing.T) {
	t.Parallel()
	s, ctx := claimed(t, testenv.NewRedis(t)), t.Context()
	wantErr(t, s.Claim(ctx, fence(2)), nil)
	if n, err := s.deleteMarks(ctx, map[string]string{s.markKey("r"): formatMark(fence(1))}); n != 0 || err != nil {
		t.Errorf("deleteMarks = %d, %v; want 0 and no error", n, err)
	}
	wantErr(t, incr(ctx, s, fence(2), "n"), nil)
}

func TestForgetSparesHoldersThatStillWrite(t *testing.T) {
	t.Parallel()
	clock, ctx := testenv.NewClock(t), t.Context()
	s := open(t, redis.NewClient(&redis.Options{Addr: testenv.NewRedisWithClock(t, clock).Addr()}), "")
	id := hoursAgo(0)
	leader, outer, idle, foreign := fenceOn("leader", id), fenceOn("outer", id), fenceOn("idle", id), fenceOn("foreign", id)
	wantErr(t, errors.Join(s.Claim(ctx, leader), s.Claim(ctx, outer), s.Claim(ctx, idle), incr(ctx, s, idle, "n")), nil)
	all := fencedstore.NewContext(fencedstore.NewContext(fencedstore.NewContext(ctx, foreign), outer), leader)
	clock.Set(t, 48*time.Hour)
	wantErr(t, incr(all, s, leader, "n"), nil)
	// Forget spares resources with recent writes. This refused write must not count as one.
	wantErr(t, incr(ctx, s, fenceOn("idle", id-1), "n"), fencedstore.ErrStale)
	wantForgotten(t, s, nil, 1)
	wantErr(t, errors.Join(incr(ctx, s, leader, "n"), incr(ctx, s, outer, "n")), nil)
	clock.Set(t, 50*time.Hour)
	wantForgotten(t, s, nil, 2)
	if n := s.client.Exists(ctx, s.markKey("foreign")).Val(); n != 0 {
		t.Error("a fence that was skipped has got a key")
	}
}

func TestFloorNeverFalls(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	s := claimed(t, server)
	high, low := fenceOn("high", 9), fence(1)
	wantErr(t, s.Claim(ctx, high), nil)
	for _, f := range []fencedstore.Fence{high, low} {
		_, err := s.deleteMarks(ctx, map[string]string{s.markKey(f.Resource): formatMark(f)})
		wantErr(t, err, nil)
	}
	wantErr(t, s.Claim(ctx, high), fencedstore.ErrStale)

	wantErr(t, s.Claim(ctx, fence(10)), nil)
	server.Do(t, "SET", s.floorKey("", false), ":2:later")
	backdate(t, s)
	_, err := s.Forget(ctx, time.Hour, &ForgetOptions{OneCounter: true})
	wantErr(t, err, ErrCorrupt)
	wantErr(t, s.Claim(ctx, high), ErrCorrupt)
	wantErr(t, incr(ctx, s, fence(10), "n"), nil)
}

func TestForgetAfterALostReply(t *testing.T) {
	t.Parallel()
	server, ctx := testenv.NewRedis(t), t.Context()
	backdate(t, claimed(t, server))
	server.Do(t, "SCRIPT", "LOAD", forgetScript.source)
	s := open(t, redis.NewClient(&redis.Options{Addr: server.Addr(), Dialer: loseFirstReply(func([]byte) {})}), "")
	_, err := s.Forget(ctx, time.Hour, &ForgetOptions{OneCounter: true})
	wantErr(t, err, fencedstore.ErrUnknownOutcome)
	wantErr(t, s.Claim(ctx, fence(1)), fencedstore.ErrStale)
}

func TestFloorMigratesWithItsSlot(t *testing.T) {
	t.Parallel()
	nodes, ctx := testenv.NewRedisCluster(t, 3), t.Context()
	s := open(t, restrictedCluster(t, nodes, "+keys"), "")
	f := fenceOn("b", hoursAgo(3))
	wantErr(t, s.Claim(ctx, f), nil)
	backdate(t, s)
	wantForgotten(t, s, nil, 1)
	testenv.MoveSlot(t, nodes, "3300", 0, 1, func(string) {
		if err := s.Claim(ctx, f); !errors.Is(err, fencedstore.ErrStale) {
			wantRejected(t, err, "TRYAGAIN")
		}
	})
	wantErr(t, s.Claim(ctx, f), fencedstore.ErrStale)

	for _, key := range []string{"b", "a{b", "{}x", "x{\xff\x00}", s.floorKey("b", true), s.floorKey("b", false)} {
		if want := nodes[0].Do(t, "CLUSTER", "KEYSLOT", key); int64(slotOf(key)) != want {
			t.Errorf("%q: got slot %d, want %v", key, slotOf(key), want)
		}
	}
	// These key names are stored in Redis, so they must never change.
	if got := s.floorKey("b", true) + " " + s.floorKey("3560", true); got != "fencedstore:{20203}floor "+s.floorKey("b", false) {
		t.Errorf("got the floors %s, want fencedstore:{20203}floor %s", got, s.floorKey("b", false))
	}
}

type afterMarksAreRead func()

func (afterMarksAreRead) DialHook(next redis.DialHook) redis.DialHook { return next }

func (afterMarksAreRead) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (fn afterMarksAreRead) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		err := next(ctx, cmds)
		if cmds[0].Name() == "hmget" {
			fn()
		}
		return err
	}
}

func TestForgetFillsItsBatchAfterALostRace(t *testing.T) {
	t.Parallel()
	addr := testenv.NewRedis(t).Addr()
	s := open(t, redis.NewClient(&redis.Options{Addr: addr}), "")
	rival := open(t, redis.NewClient(&redis.Options{Addr: addr}), "")
	for i := range 5 {
		wantErr(t, s.Claim(t.Context(), fenceOn(strconv.Itoa(i), hoursAgo(2))), nil)
	}
	backdate(t, s)
	s.client.AddHook(afterMarksAreRead(sync.OnceFunc(func() { wantForgotten(t, rival, &ForgetOptions{Max: 1}, 1) })))
	wantForgotten(t, s, &ForgetOptions{Max: 3}, 3)
}
