package fencedlock_test

import (
	"context"
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// Three independent servers, of which one may be down.
func ExampleNewQuorum() {
	var nodes []redis.UniversalClient
	for i := range 3 {
		rdb, disconnect := connect()
		defer disconnect()
		nodes = append(nodes, rdb)
		if i == 2 {
			disconnect() // it is down from the start
		}
	}
	locker, err := fencedlock.NewQuorum(nodes, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = locker.Close() }()

	err = locker.Do(context.Background(), "invoices", nil, func(ctx context.Context, f fencedstore.Fence) error {
		status, err := locker.Inspect(ctx, "invoices")
		fmt.Println("held by a majority:", status.Held, status.FenceID == f.ID)
		return err
	})
	fmt.Println(err)
	// Output:
	// held by a majority: true true
	// <nil>
}

// A service gives a quorum its stores, as it does with one Redis.
func ExampleNewQuorum_stores() {
	store := memstore.New()
	nodes := []redis.UniversalClient{
		redis.NewClient(&redis.Options{Addr: "redis-a:6379"}),
		redis.NewClient(&redis.Options{Addr: "redis-b:6379"}),
		redis.NewClient(&redis.Options{Addr: "redis-c:6379"}),
	}
	locker, err := fencedlock.NewQuorum(nodes, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	if err != nil {
		panic(err)
	}
	defer func() { _ = locker.Close() }()
}
