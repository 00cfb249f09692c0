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

// leadScheduler runs a scheduler only while this process is the leader. It replaces gocron's
// WithDistributedElector, which cannot pass a fence to a task.
func leadScheduler(ctx context.Context, locker *fencedlock.Locker, schedule gocron.JobDefinition, task func(context.Context) error) error {
	return locker.Elect(ctx, "scheduler", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		s, err := gocron.NewScheduler()
		if err != nil {
			return err
		}
		logged := gocron.NewTask(func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, time.Minute) // the timeout must exceed your longest task
			defer cancel()
			if err := task(ctx); err != nil {
				slog.ErrorContext(ctx, "the task has failed", "err", err) // gocron would drop the error
			}
		})
		// All runs share the leader's fence, so skip a run while the previous one lasts.
		_, err = s.NewJob(schedule, logged, gocron.WithContext(ctx), gocron.WithSingletonMode(gocron.LimitModeReschedule))
		if err != nil {
			return errors.Join(err, s.Shutdown())
		}
		s.Start()
		<-ctx.Done() // the lock is lost, or the program stops
		return s.Shutdown()
	})
}
