package droppedcontext_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
)

// leadScheduler runs a gocron scheduler only while this process is the leader. docs/locks.md shows
// it as a replacement for gocron's Elector.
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
		if err := s.Shutdown(); err != nil {
			slog.ErrorContext(ctx, "a task has not stopped", "err", err) // only log: returning the error can end Elect
		}
		return nil
	})
}

// startLeader runs leadScheduler until the test ends, and returns the context of its running task.
func (s *service) startLeader(t *testing.T) context.Context {
	t.Helper()
	started := make(chan context.Context, 1)
	task := func(ctx context.Context) error {
		started <- ctx
		<-ctx.Done()
		return ctx.Err()
	}
	var leader sync.WaitGroup
	t.Cleanup(leader.Wait)
	leader.Go(func() {
		once := gocron.OneTimeJob(gocron.OneTimeJobStartImmediately())
		if err := leadScheduler(t.Context(), s.locker, once, task); err != nil {
			t.Errorf("the leader ended with %v, want nil", err)
		}
	})
	select {
	case ctx := <-started:
		return ctx
	case <-time.After(time.Minute):
		t.Fatal("the task has not started")
		return nil
	}
}

func TestGocronTaskOfAnOvertakenLeaderIsRefused(t *testing.T) {
	t.Parallel()
	onEachDatabase(t, func(t *testing.T, s *service) {
		t.Helper()
		ctx := s.startLeader(t)
		want(t, exec(ctx, s.strict, "UPDATE users SET hash = 'leader'"), nil)

		successor := must(fencedstore.FromContext(ctx))(t)
		successor.ID++
		successor.Holder = fencedstore.NewHolder()
		want(t, s.store.Claim(t.Context(), successor), nil)

		want(t, exec(ctx, s.strict, writeHash), fencedstore.ErrStale)
		s.wantHash(t, "leader")
	})
}

func TestGocronRunsOfASlowTaskDoNotOverlap(t *testing.T) {
	t.Parallel()
	const interval = 10 * time.Millisecond
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var runs, counter atomic.Int64
	err := leadScheduler(ctx, locktest.Start(t).Locker(t, nil), gocron.DurationJob(interval), func(context.Context) error {
		read := counter.Load()
		<-time.After(3 * interval)
		counter.Store(read + 1)
		if runs.Add(1) == 10 {
			stop()
		}
		return nil
	})
	want(t, err, nil)
	if runs.Load() < 10 || counter.Load() != runs.Load() {
		t.Errorf("%d runs have counted to %d, want at least 10 runs and no lost update", runs.Load(), counter.Load())
	}
}

// A run that waits for a silent server keeps all later runs from starting, while its leader keeps
// the lock. Only the run's deadline ends that wait.
func TestGocronGivesEachRunItsOwnDeadline(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(t.Context()) // has no deadline that the runs could inherit
	defer time.AfterFunc(time.Minute, stop).Stop()
	var deadlines []time.Time
	err := leadScheduler(ctx, locktest.Start(t).Locker(t, nil), gocron.DurationJob(10*time.Millisecond), func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		deadlines = append(deadlines, deadline)
		if len(deadlines) == 2 {
			stop()
		}
		return nil
	})
	want(t, err, nil)
	if len(deadlines) < 2 || deadlines[0].IsZero() || !deadlines[1].After(deadlines[0]) {
		t.Errorf("got the deadlines %v, want a later one for each run", deadlines)
	}
}
