package release_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Replicas of different releases share their successes only if they agree on these keys.
func TestJobRecordsOfFormat1AreWrittenAndRead(t *testing.T) {
	t.Parallel()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	defer func() { _ = rdb.Close() }()
	const stem = "fenced:{a%7Bb%7D}:job/night%2Fly%20run/8784h0m0s/2h30m0s"
	job := fencedlock.Job{Name: "night/ly run", Period: 366 * 24 * time.Hour, Offset: 150 * time.Minute}
	// runOnce returns when Every reports a success. due is zero if the job has not run.
	runOnce := func() (due, succeeded time.Time) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		hooks := &fencedlock.Hooks{JobSucceeded: func(_ context.Context, _ string, _ fencedlock.Job, _, at time.Time) {
			succeeded = at
			cancel()
		}}
		locker, err := fencedlock.New(rdb, &fencedlock.Options{Label: "today", Hooks: hooks})
		check(t, err)
		defer func() { _ = locker.Close() }()
		err = locker.Every(ctx, "a{b}", job, nil, func(_ context.Context, _ fencedstore.Fence, d time.Time) error {
			due = d
			return nil
		})
		wantError(t, "Every", err, context.Canceled)
		return due, succeeded
	}

	due, _ := runOnce()
	period := due.Format(time.DateOnly) + "T02:30:00Z:lock"
	record := stem + "/done/" + period
	if rdb.Exists(t.Context(), stem+"/begun/"+period).Val() != 1 {
		t.Errorf("got the keys %q, want a record of the run's beginning", rdb.Keys(t.Context(), "*").Val())
	}
	var holder string
	var id int64
	_, err := fmt.Sscanf(rdb.Get(t.Context(), record).Val(), "%32s:%d:today", &holder, &id)
	if counter, _ := rdb.Get(t.Context(), stem+"/done:fence").Int64(); err != nil || counter != id {
		t.Fatalf("got the keys %q and %v, want %s and its counter", rdb.Keys(t.Context(), "*").Val(), err, record)
	}

	check(t, rdb.FlushAll(t.Context()).Err())
	id = due.UnixMicro()
	check(t, rdb.MSet(t.Context(), record, fmt.Sprintf("3f9c:%d:released", id), stem+"/done:fence", id).Err())
	if due, succeeded := runOnce(); !due.IsZero() || !succeeded.Equal(time.UnixMicro(id)) {
		t.Errorf("got a run for %v and a success at %v, want only the recorded success", due, succeeded)
	}
}
