package rollout_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// scheduleBilling is the gocron sample in docs/moving.md. The task takes the lock itself, because
// gocron's WithDistributedLocker cannot pass a fence to a task.
//
// During a rollout, Legacy.Prefix plus the lock's name must equal the old Redis key. gocron locks
// the job's name, which defaults to the full name of the task's function.
func scheduleBilling(s gocron.Scheduler, locker *fencedlock.Locker, bill func(context.Context, fencedstore.Fence) error) (gocron.Job, error) {
	opts := &fencedlock.AcquireOptions{
		KeepFor: time.Minute,    // above the clock skew, below the interval
		MaxHold: 12 * time.Hour, // ends a job that hangs, or it would block all later runs
	}
	return s.NewJob(gocron.CronJob("0 2 * * *", false), gocron.NewTask(func(ctx context.Context) error {
		began := false
		err := locker.TryDo(ctx, "billing", opts, func(ctx context.Context, f fencedstore.Fence) error {
			began = true
			return bill(ctx, f)
		})
		if !began && errors.Is(err, fencedlock.ErrHeld) {
			slog.InfoContext(ctx, "another replica runs the job", "reason", err)
			return nil
		}
		if err != nil {
			slog.ErrorContext(ctx, "billing has failed", "err", err) // gocron does not log it
		}
		return err
	}))
}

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
	case <-time.After(patience):
		return errors.New("the job has not ended")
	}
}

func TestGocronJobRunsOnOneReplicaWithItsFence(t *testing.T) {
	t.Parallel()
	servers, store := []redis.UniversalClient{newRedis(t)}, memstore.New()
	runs := 0
	for range 3 {
		must(t, runOnReplica(t, bridgingLocker(t, servers, store), func(ctx context.Context, f fencedstore.Fence) error {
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
	if isFree(t, viaRedsync(servers)) {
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
	ctx, s := newScene(t)
	s.want("gocron", runOnReplica(t, s.locker, s.needsBusyLock(ctx)), fencedlock.ErrHeld)
}
