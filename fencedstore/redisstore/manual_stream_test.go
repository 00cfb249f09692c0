package redisstore_test

import (
	"errors"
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
	orders, err := fetch(ctx, rdb)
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
