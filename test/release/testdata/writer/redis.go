package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// writeRedis leaves locks that are held, kept, forced and released, and one waiter.
func writeRedis(addr string) {
	rdb := redis.NewClient(&redis.Options{Addr: addr})
	store := memstore.New()
	opts := &fencedlock.Options{TTL: time.Hour, Label: "released", Stores: []fencedstore.Claimer{store}}
	locker := must(fencedlock.New(rdb, opts))
	acquire := func(name, resource string, opts *fencedlock.AcquireOptions) *fencedlock.Lock {
		// The store lifts the fence above the clock, so only the counter can give a higher one.
		tomorrow := time.Now().Add(24 * time.Hour).UnixMicro()
		check(store.Claim(ctx, fencedstore.Fence{Resource: resource, ID: tomorrow, Holder: fencedstore.NewHolder()}))
		lock := must(locker.Acquire(ctx, resource, opts))
		fences[name] = lock.Fence()
		return lock
	}
	acquire("held", resource, nil)
	check(acquire("free", "free", nil).Release(ctx))
	check(acquire("kept", "kept", &fencedlock.AcquireOptions{KeepFor: time.Hour}).Release(ctx))
	check(locker.ForceRelease(ctx, "forced", acquire("forced", "forced", nil).Fence().ID))

	go must(fencedlock.New(rdb, opts)).Acquire(ctx, resource, nil)
	deadline, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for must(locker.Inspect(deadline, resource)).Queued == 0 {
		time.Sleep(time.Millisecond)
	}
}

// hold waits for a lock, prints its fence ID, and releases it at the end of standard input.
// Several addresses, separated by commas, are a quorum.
func hold(addrs, resource string) {
	locker := must(newLocker(addrs))
	lock := must(locker.Acquire(ctx, resource, nil))
	fmt.Println(lock.Fence().ID)
	must(io.Copy(io.Discard, os.Stdin))
	check(lock.Release(ctx))
}

func newLocker(addrs string) (*fencedlock.Locker, error) {
	var nodes []redis.UniversalClient
	for addr := range strings.SplitSeq(addrs, ",") {
		nodes = append(nodes, redis.NewClient(&redis.Options{Addr: addr}))
	}
	if len(nodes) == 1 {
		return fencedlock.New(nodes[0], &fencedlock.Options{TTL: time.Hour})
	}
	return fencedlock.NewQuorum(nodes, &fencedlock.Options{TTL: time.Hour, Label: "released", NodesPersist: true})
}
