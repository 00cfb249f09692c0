package main

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// scheduleBilling adds a job that runs on one replica each night. The task takes the lock itself,
// because gocron's WithDistributedLocker cannot pass a fence to a task.
func scheduleBilling(s gocron.Scheduler, locker *fencedlock.Locker, bill func(context.Context, fencedstore.Fence) error) (gocron.Job, error) {
	opts := &fencedlock.AcquireOptions{
		KeepFor: time.Minute,    // above the clock skew, below the interval
		MaxHold: 12 * time.Hour, // ends a job that hangs, or it would block all later runs
	}
	// Not 2:00, which gocron skips on the night when daylight saving time begins.
	return s.NewJob(gocron.CronJob("0 4 * * *", false), gocron.NewTask(func(ctx context.Context) error {
		err := locker.TryDo(ctx, "billing", opts, bill)
		if errors.Is(err, fencedlock.ErrHeld) {
			slog.InfoContext(ctx, "another replica runs the job", "reason", err)
			return nil
		}
		if err != nil {
			slog.ErrorContext(ctx, "billing has failed", "err", err) // gocron does not log it
		}
		return err
	}))
}
