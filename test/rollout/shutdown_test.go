package rollout_test

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

// runUntilSignal is the start and the shutdown of docs/locks.md.
func runUntilSignal(ctx context.Context, locker *fencedlock.Locker, runJob, task func(context.Context) error) error {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return runJob(ctx) })             // calls Every
	group.Go(func() error { return lead(ctx, locker, task) }) // calls Elect
	err := group.Wait()
	if errors.Is(err, context.Canceled) {
		err = nil // the signal has ended them
	}
	return errors.Join(err, locker.Close())
}

var monthly = fencedlock.Job{Name: "fees", Months: 1}

// replicaRole runs runUntilSignal on the Redis at addr. Its job and its leader's task each report
// their start, and then work until they are stopped.
var replicaRole = testenv.Role[string]{Name: "replica", Run: func(t *testing.T, addr string, parent *testenv.Parent) {
	t.Helper()
	locker, err := fencedlock.New(redis.NewClient(&redis.Options{Addr: addr}), nil)
	must(t, err)
	work := func(ctx context.Context) error {
		parent.Send("working")
		<-ctx.Done()
		return ctx.Err()
	}
	runJob := func(ctx context.Context) error {
		parent.Send("started")
		return locker.Every(ctx, "billing", monthly, nil, func(ctx context.Context, _ fencedstore.Fence, _ time.Time) error { return work(ctx) })
	}
	must(t, runUntilSignal(t.Context(), locker, runJob, work))
}}

func TestSignalEndsAWorkingAndAWaitingReplicaWithoutAnError(t *testing.T) {
	t.Parallel()
	server := testenv.NewRedis(t)
	working := replicaRole.Start(t, server.Addr())
	for range 3 { // the start, the job and the task
		working.Receive(t, new(string))
	}
	waiting := replicaRole.Start(t, server.Addr())
	waiting.Receive(t, new(string))

	for _, replica := range []*testenv.Child{waiting, working} {
		process, err := os.FindProcess(replica.Pid())
		must(t, err)
		must(t, process.Signal(syscall.SIGTERM))
		must(t, replica.Wait(t, patience))
	}
	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer func() { _ = rdb.Close() }()
	for _, name := range []string{"billing", "scheduler"} {
		must(t, newLocker(t, rdb, nil).TryDo(t.Context(), name, nil, noWork))
	}
}

func TestBadJobEndsTheLeaderAndIsReported(t *testing.T) {
	t.Parallel()
	locker := locktest.Start(t).Locker(t, nil)
	runJob := func(ctx context.Context) error {
		return locker.Every(ctx, "billing", fencedlock.Job{Name: "without a period"}, nil, func(context.Context, fencedstore.Fence, time.Time) error { return nil })
	}
	err := runUntilSignal(t.Context(), locker, runJob, func(context.Context) error { return nil })
	if !errors.Is(err, fencedlock.ErrInvalidArgument) {
		t.Errorf("got %v, want ErrInvalidArgument", err)
	}
}
