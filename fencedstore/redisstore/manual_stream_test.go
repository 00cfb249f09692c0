package redisstore_test

import (
	"context"
	"errors"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestStreamSampleBillsEachOrderOnce(t *testing.T) {
	t.Parallel()
	want := func(got, want error) {
		t.Helper()
		if !errors.Is(got, want) {
			t.Fatalf("got %v, want %v", got, want)
		}
	}
	ctx := t.Context()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	store, err := redisstore.New(rdb, nil)
	want(err, nil)
	want(rdb.XGroupCreateMkStream(ctx, "orders", "billing", "0").Err(), nil)
	for range 350 {
		want(rdb.XAdd(ctx, &redis.XAddArgs{Stream: "orders", Values: []string{"item", "tea"}}).Err(), nil)
	}

	// The first holder loses the lock with orders that it has fetched but not billed. The successor
	// must bill them, each exactly once.
	stalled := fencedstore.Fence{Resource: "orders", ID: 1, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: "orders", ID: 2, Holder: fencedstore.NewHolder()}
	want(store.Claim(ctx, stalled), nil)
	orders, err := fetch(ctx, rdb, "0")
	want(err, nil)
	want(bill(ctx, store, stalled, orders[0]), nil)
	want(store.Claim(ctx, successor), nil)
	want(billAll(ctx, rdb, store, stalled), fencedstore.ErrStale)

	for range 2 {
		want(billAll(ctx, rdb, store, successor), nil)
		if got := rdb.Get(ctx, "{orders}:billed").Val(); got != "350" {
			t.Errorf("got %s bills, want 350", got)
		}
	}
}

func TestStreamSampleBillsTheOrdersOfAFormerConsumer(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	server := testenv.NewRedis(t)
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer func() { _ = rdb.Close() }()
	store, err := redisstore.New(rdb, nil)
	must(err)
	must(rdb.XGroupCreateMkStream(ctx, "orders", "billing", "0").Err())
	for range 400 {
		must(rdb.XAdd(ctx, &redis.XAddArgs{Stream: "orders", Values: []string{"item", "tea"}}).Err())
	}
	for _, former := range []string{"pod-1", "pod-2"} {
		args := &redis.XReadGroupArgs{Group: "billing", Consumer: former, Streams: []string{"orders", ">"}, Count: 150, Block: -1}
		must(rdb.XReadGroup(ctx, args).Err())
	}
	f := fencedstore.Fence{Resource: "orders", ID: 1, Holder: fencedstore.NewHolder()}
	must(store.Claim(ctx, f))
	wantBilled := func(when, want string) {
		t.Helper()
		must(billAll(ctx, rdb, store, f))
		if got := rdb.Get(ctx, "{orders}:billed").Val(); got != want {
			t.Errorf("%s: got %s bills, want %s", when, got, want)
		}
	}
	wantBilled("before the manual's command", "100")

	page, err := os.ReadFile("../../docs/stores.md")
	must(err)
	var command []any
	for word := range strings.FieldsSeq(regexp.MustCompile(`(?m)^XAUTOCLAIM .*`).FindString(string(page))) {
		command = append(command, word)
	}
	must(rdb.Do(ctx, command...).Err())
	wantBilled("after the manual's command", "400")
}

// badOrders is a go-redis hook that makes Redis reject one command in the bills of some orders.
type badOrders struct {
	ids      []string
	key      string // the key of the command that fails
	rejected int64
}

func (*badOrders) DialHook(next redis.DialHook) redis.DialHook { return next }

func (*badOrders) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (b *badOrders) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			b.spoil(cmd.Args())
		}
		return next(ctx, cmds)
	}
}

func (b *badOrders) spoil(args []any) {
	isBad := slices.ContainsFunc(b.ids, func(id string) bool { return slices.Contains(args, any(id)) })
	if !isBad {
		return
	}
	b.rejected++
	for i, arg := range args {
		if arg == b.key {
			args[i] = "orders" // the command fails on a stream
		}
	}
}

func TestStreamSampleGoesOnAfterOrdersThatAlwaysFail(t *testing.T) {
	t.Parallel()
	const good, bad = 240, 110 // the bad orders fill more than one page of fetch
	type outcome struct{ billed, pending, halfDone, rejected int64 }
	for key, want := range map[string]outcome{
		// Nothing of a bad order has run, so each call tries it again.
		"{orders}:half-done": {billed: good, pending: bad, rejected: 2 * bad},
		// Some commands of a bad order have run, so no call may repeat it.
		"{orders}:billed": {billed: good, halfDone: bad, rejected: bad},
	} {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatalf("%s: %v", key, err)
			}
		}
		ctx := t.Context()
		rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
		t.Cleanup(func() { _ = rdb.Close() })
		must(rdb.XGroupCreateMkStream(ctx, "orders", "billing", "0").Err())
		var ids []string
		for range good + bad {
			id, err := rdb.XAdd(ctx, &redis.XAddArgs{Stream: "orders", Values: []string{"item", "tea"}}).Result()
			must(err)
			ids = append(ids, id)
		}
		hook := &badOrders{ids: ids[10 : 10+bad], key: key}
		rdb.AddHook(hook)
		store, err := redisstore.New(rdb, nil)
		must(err)
		f := fencedstore.Fence{Resource: "orders", ID: 1, Holder: fencedstore.NewHolder()}
		must(store.Claim(ctx, f))

		err = billAll(ctx, rdb, store, f)
		if _, ok := errors.AsType[*redisstore.CommandError](err); !ok {
			t.Errorf("%s: got %v, want a CommandError", key, err)
		}
		if err := billAll(ctx, rdb, store, f); (err != nil) != (want.pending > 0) {
			t.Errorf("%s: the second call got %v, want an error only for pending orders", key, err)
		}
		billed, err := rdb.Get(ctx, "{orders}:billed").Int64()
		must(err)
		pending, err := rdb.XPending(ctx, "orders", "billing").Result()
		must(err)
		got := outcome{billed, pending.Count, rdb.SCard(ctx, "{orders}:half-done").Val(), hook.rejected}
		if got != want {
			t.Errorf("%s: got %+v, want %+v", key, got, want)
		}
	}
}
