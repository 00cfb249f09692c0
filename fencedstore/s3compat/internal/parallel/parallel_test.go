package parallel_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
)

func takeASecond() error {
	<-time.After(time.Second)
	return nil
}

func TestTasksRunUpToTheLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for weight, want := range map[int]time.Duration{1: 2 * time.Second, 2: 4 * time.Second, 9: 8 * time.Second} {
			g, began := parallel.New(4), time.Now()
			for range 8 {
				if err := g.Go(t.Context(), weight, takeASecond); err != nil {
					t.Fatal(err)
				}
			}
			if err := g.Wait(); err != nil || time.Since(began) != want {
				t.Errorf("weight %d: got %v after %v, want %v", weight, err, time.Since(began), want)
			}
		}
	})
}

func TestNothingStartsAfterAFailureOrTheContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("failed")
		var started atomic.Int64
		err := parallel.Each(t.Context(), 10, 1, func(int) error { started.Add(1); return failure })
		if !errors.Is(err, failure) || started.Load() != 1 {
			t.Errorf("got %v after %d tasks, want the failure after one", err, started.Load())
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		if err := parallel.Each(ctx, 10, 1, func(int) error { return takeASecond() }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the deadline", err)
		}
	})
}

func TestPanicReachesTheCaller(t *testing.T) {
	t.Parallel()
	defer func() {
		if got := recover(); got != "tracer" {
			t.Errorf("got %v, want the task's panic", got)
		}
	}()
	_ = parallel.Each(t.Context(), 2, 2, func(int) error { panic("tracer") })
}
