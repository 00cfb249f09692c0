package rollout_test

import (
	"context"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// This file has the leader of docs/locks.md.

func lead(ctx context.Context, locker *fencedlock.Locker, task func(context.Context) error) error {
	return locker.Elect(ctx, "scheduler", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		for ctx.Err() == nil { // until the lock is lost, or the program stops
			work, cancel := context.WithTimeout(ctx, time.Minute) // keeps the fence; the timeout must exceed your longest task
			if err := task(work); err != nil {
				slog.ErrorContext(ctx, "the task has failed", "err", err) // only log: returning the error would end Elect
			}
			cancel()
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
		}
		return nil
	})
}
