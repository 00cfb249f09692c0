package redisstore_test

import (
	"context"
	"errors"
	"slices"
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

// badOrders is a go-redis hook that makes Redis reject the bills of some orders, by their IDs.
type badOrders []string

func (badOrders) DialHook(next redis.DialHook) redis.DialHook { return next }

func (ids badOrders) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		ids.spoil(cmd)
		return next(ctx, cmd)
	}
}

func (ids badOrders) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			ids.spoil(cmd)
		}
		return next(ctx, cmds)
	}
}

func (ids badOrders) spoil(cmd redis.Cmder) {
	args := cmd.Args()
	isBad := slices.ContainsFunc(ids, func(id string) bool { return slices.Contains(args, any(id)) })
	for i, arg := range args {
		if isBad && arg == "{orders}:billed" {
			args[i] = "orders" // INCR fails on a stream
		}
	}
}

// The bad orders fill more than one page of fetch.
func TestStreamSampleGoesOnAfterOrdersThatAlwaysFail(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx := t.Context()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).Addr()})
	defer func() { _ = rdb.Close() }()
	must(rdb.XGroupCreateMkStream(ctx, "orders", "billing", "0").Err())
	var ids []string
	for range 350 {
		id, err := rdb.XAdd(ctx, &redis.XAddArgs{Stream: "orders", Values: []string{"item", "tea"}}).Result()
		must(err)
		ids = append(ids, id)
	}
	bad := badOrders(ids[10:120])
	rdb.AddHook(bad)
	store, err := redisstore.New(rdb, nil)
	must(err)
	f := fencedstore.Fence{Resource: "orders", ID: 1, Holder: fencedstore.NewHolder()}
	must(store.Claim(ctx, f))

	for range 2 {
		err := billAll(ctx, rdb, store, f)
		if _, ok := errors.AsType[*redisstore.CommandError](err); !ok {
			t.Errorf("got %v, want a CommandError", err)
		}
		if got := rdb.Get(ctx, "{orders}:billed").Val(); got != "240" {
			t.Errorf("got %s bills, want 240", got)
		}
	}
	clear(bad)
	must(billAll(ctx, rdb, store, f))
	if got := rdb.Get(ctx, "{orders}:billed").Val(); got != "350" {
		t.Errorf("after the repair: got %s bills, want 350", got)
	}
}
