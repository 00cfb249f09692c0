//go:build v23

package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

func init() {
	later["calendars"] = writeCalendarJobs
	later["turn"] = holdTurn
}

// writeCalendarJobs finishes one period of a job on each kind of calendar. It prints the latest
// successes as a line of JSON. Its argument is the address of Redis.
func writeCalendarJobs(args []string) {
	rdb := redis.NewClient(&redis.Options{Addr: args[0]})
	berlin := must(time.LoadLocation("Europe/Berlin"))
	for _, job := range []fencedlock.Job{
		{Name: "days/in Berlin", Period: 366 * 24 * time.Hour, Offset: 2 * time.Hour, Location: berlin},
		{Name: "months/in Berlin", Months: 12, Offset: 2 * time.Hour, Location: berlin},
		{Name: "months/in UTC", Months: 6, Offset: 2 * time.Hour},
		{Name: "months/local", Months: 12, Offset: 2 * time.Hour, Location: time.Local},
	} {
		finishPeriod(rdb, job)
	}
	type success struct {
		Name     string
		At, Next time.Time
	}
	var successes []success
	check(must(fencedlock.New(rdb, nil)).InspectJobs(ctx, "a{b}", func(name string, at, next time.Time) {
		successes = append(successes, success{name, at, next})
	}))
	check(json.NewEncoder(os.Stdout).Encode(successes))
}

func finishPeriod(rdb *redis.Client, job fencedlock.Job) {
	running, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	hooks := &fencedlock.Hooks{JobSucceeded: func(context.Context, string, fencedlock.Job, time.Time, time.Time) { stop() }}
	locker := must(fencedlock.New(rdb, &fencedlock.Options{Hooks: hooks}))
	err := locker.Every(running, "a{b}", job, nil, func(context.Context, fencedstore.Fence, time.Time) error { return nil })
	if !errors.Is(err, context.Canceled) {
		panic(err)
	}
	check(locker.Close())
}

// holdTurn begins a run, and so holds the job's turn. At the end of standard input, it gives the run
// up. Its argument is the address of Redis.
func holdTurn(args []string) {
	locker := must(newLocker(args[0]))
	running, stop := context.WithCancel(ctx)
	defer stop()
	job := fencedlock.Job{Name: "yearly", Months: 12}
	err := locker.Every(running, "a{b}", job, nil, func(context.Context, fencedstore.Fence, time.Time) error {
		must(io.Copy(io.Discard, os.Stdin))
		stop()
		return running.Err()
	})
	if !errors.Is(err, context.Canceled) {
		panic(err)
	}
	check(locker.Close())
}
