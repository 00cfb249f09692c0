//go:build v17

package main

import (
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/redisstore"
)

func init() { later["refusal"] = writeRefusal }

// writeRefusal leaves a mark, and checks that IsRefused recognizes the claim of an older fence.
func writeRefusal(args []string) {
	store := must(redisstore.New(redis.NewClient(&redis.Options{Addr: args[0]}), nil))
	claim(store, "refusal", resource)
	if err := store.Claim(ctx, fences["stale refusal"]); !fencedstore.IsRefused(err) {
		panic(fmt.Sprint("the stale claim is not refused: ", err))
	}
}
