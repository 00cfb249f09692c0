package rollout_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
)

// leadUntilSuccess runs lead until task has succeeded. The first run of task must have an
// unknown outcome.
func leadUntilSuccess(ctx context.Context, t *testing.T, locker *fencedlock.Locker, task func(context.Context, fencedstore.Fence) error) {
	t.Helper()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var results []error
	err := lead(ctx, locker, func(ctx context.Context) error {
		f, err := fencedstore.FromContext(ctx)
		if err != nil {
			return err
		}
		err = task(ctx, f)
		results = append(results, err)
		if err == nil {
			stop()
		}
		return err
	})
	if err != nil {
		t.Errorf("the leader ended with %v, want nil", err)
	}
	if len(results) < 2 || !errors.Is(results[0], fencedstore.ErrUnknownOutcome) || results[len(results)-1] != nil {
		t.Errorf("the runs returned %v, want an unknown outcome first and nil last", results)
	}
}

func TestLeaderOutlastsAFailedTask(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var fences []fencedstore.Fence
	must(t, lead(ctx, locktest.Start(t).Locker(t, nil), func(ctx context.Context) error {
		f, _ := fencedstore.FromContext(ctx)
		fences = append(fences, f)
		if len(fences) == 2 {
			cancel()
		}
		return errors.New("the database is down")
	}))
	if len(fences) != 2 || fences[0] != fences[1] || fences[0].Resource != "scheduler" {
		t.Errorf("got the fences %v, want that of one term twice", fences)
	}
}

func TestLeaderBeginsANewTermOnlyAfterAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithTimeout(t.Context(), patience)
	defer stop()
	results := []error{
		errors.New("the database is down"),
		&fencedstore.UnknownOutcomeError{Op: "commit"},
		nil,
	}
	var ids []int64
	must(t, lead(ctx, locktest.Start(t).Locker(t, nil), func(ctx context.Context) error {
		f, _ := fencedstore.FromContext(ctx)
		ids = append(ids, f.ID)
		if len(ids) == len(results) {
			stop()
		}
		return fencedstore.ReportWrite(ctx, results[len(ids)-1])
	}))
	if len(ids) != 3 || ids[1] != ids[0] || ids[2] <= ids[1] {
		t.Errorf("got the fence IDs %v, want a new one only for the third run", ids)
	}
}

func TestLeaderReturnsWhenElectGivesUp(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	locker := locktest.Start(t).Locker(t, nil)
	must(t, locker.Close())
	err := lead(ctx, locker, func(context.Context) error { return nil })
	if !errors.Is(err, fencedlock.ErrClosed) || ctx.Err() != nil {
		t.Errorf("got %v with the context's error %v, want ErrClosed before the deadline", err, ctx.Err())
	}
}

// The claim of a new term waits for the commit, so the next run sees the charge.
func TestLeaderChargesOnceAfterASlowCommit(t *testing.T) {
	t.Parallel()
	ctx, s := newSlowCommit(t)
	var leader sync.WaitGroup
	defer leader.Wait()
	leader.Go(func() { leadUntilSuccess(ctx, t, s.locker, s.chargeOnce) })

	s.awaitNextBlocked(ctx) // the first run's commit
	s.proxy.Reset()
	s.awaitNextBlocked(ctx) // the new term's claim
	s.finish()

	leader.Wait()
	s.wantBalance(ctx, 70)
}
