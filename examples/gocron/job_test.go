package main

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// runOnReplica runs the billing job once in a new gocron scheduler, and returns the job's error.
func runOnReplica(t *testing.T, locker *fencedlock.Locker, bill func(context.Context, fencedstore.Fence) error) error {
	t.Helper()
	done := make(chan error, 1)
	s, err := gocron.NewScheduler(gocron.WithGlobalJobOptions(gocron.WithEventListeners(
		gocron.AfterJobRuns(func(uuid.UUID, string) { done <- nil }),
		gocron.AfterJobRunsWithError(func(_ uuid.UUID, _ string, err error) { done <- err }),
	)))
	must(t, err)
	defer func() { _ = s.Shutdown() }()
	job, err := scheduleBilling(s, locker, bill)
	must(t, err)
	s.Start()
	must(t, job.RunNow())
	select {
	case err := <-done:
		return err
	case <-time.After(time.Minute):
		return errors.New("the job has not ended")
	}
}

func TestGocronJobRunsOnOneReplicaWithItsFence(t *testing.T) {
	t.Parallel()
	rdb := newRedis(t)
	store := memstore.New()
	opts := &fencedlock.Options{
		Stores: []fencedstore.Claimer{store},
		Legacy: &fencedlock.Legacy{Servers: []redis.UniversalClient{rdb}},
	}
	runs := 0
	for range 3 {
		must(t, runOnReplica(t, newLocker(t, rdb, opts), func(ctx context.Context, f fencedstore.Fence) error {
			runs++
			if carried, err := fencedstore.FromContext(ctx); err != nil || carried != f {
				t.Errorf("the context carries %v, %v, want %v", carried, err, f)
			}
			return store.Write(ctx, f, "invoice", []byte("1"))
		}))
	}
	if runs != 1 {
		t.Errorf("the job ran %d times, want once", runs)
	}
	isFree, err := rdb.SetNX(t.Context(), "billing", "old", time.Minute).Result()
	must(t, err)
	if isFree {
		t.Error("an old replica that starts late would run the job again")
	}
}

func TestGocronJobThatLostItsLockIsRefused(t *testing.T) {
	t.Parallel()
	store := memstore.New()
	locker := newLocker(t, newRedis(t), &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	err := runOnReplica(t, locker, func(ctx context.Context, f fencedstore.Fence) error {
		if err := locker.ForceRelease(ctx, f.Resource, f.ID); err != nil {
			return err
		}
		return store.Write(context.WithoutCancel(ctx), f, "invoice", []byte("1"))
	})
	if !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("gocron got %v, want ErrStale", err)
	}
}

func TestGocronJobReportsABusyInnerLock(t *testing.T) {
	t.Parallel()
	locker := newLocker(t, newRedis(t), nil)
	inner, err := locker.Acquire(t.Context(), "inner", nil)
	must(t, err)
	defer func() { _ = inner.Release(t.Context()) }()
	err = runOnReplica(t, locker, func(ctx context.Context, _ fencedstore.Fence) error {
		return locker.TryDo(ctx, "inner", nil, func(context.Context, fencedstore.Fence) error { return nil })
	})
	if err == nil || errors.Is(err, fencedlock.ErrHeld) || !strings.Contains(err.Error(), `"inner" is held`) {
		t.Errorf("gocron got %v, want a failure that names the inner lock, and is no ErrHeld", err)
	}
}
