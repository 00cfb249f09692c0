//go:build v22

package main

import (
	"context"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

func init() { later["every"] = runJob }

// runJob is one replica of a periodic job, until it is killed. Its arguments are the address of Redis
// and the period. Each run prints its period in Unix seconds.
func runJob(args []string) {
	locker := must(newLocker(args[0]))
	job := fencedlock.Job{Name: "night/ly run", Period: must(time.ParseDuration(args[1])), Offset: 100 * time.Millisecond}
	check(locker.Every(ctx, "a{b}", job, nil, func(_ context.Context, _ fencedstore.Fence, due time.Time) error {
		fmt.Println(due.Unix())
		time.Sleep(200 * time.Millisecond) // so that the other replicas wait
		return nil
	}))
}
