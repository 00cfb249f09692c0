package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

// scattered returns a Redis that has each key on a server of its own, at a distance that varies.
func scattered(roundTrip time.Duration) *backendtest.Memory {
	m := backendtest.NewMemory()
	m.Router = func(key string) string { return key }
	random := rand.New(rand.NewPCG(1, 2))
	var mu sync.Mutex
	m.Delay(func(*backendtest.Call) time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return roundTrip/2 + time.Duration(random.Int64N(int64(roundTrip)))
	})
	return m
}

func TestOneOfSeveralTriesForOverlappingSetsWins(t *testing.T) {
	t.Parallel()
	names := numbered(40)
	for shape, sets := range map[string][][]string{
		"equal":        {{"a", "b", "c"}, {"a", "b", "c"}, {"c", "b", "a"}},
		"nested":       {{"a", "b", "c", "d"}, {"b", "c", "d"}, {"c", "d"}},
		"ring":         {{"a", "b"}, {"b", "c"}, {"c", "a"}},
		"shared tail":  {{"a", "x", "y", "z"}, {"b", "x", "y", "z"}, {"c", "x", "y", "z"}},
		"long windows": {names[:30], names[5:35], names[10:]},
	} {
		for _, roundTrip := range []time.Duration{200 * time.Microsecond, 80 * time.Millisecond} {
			t.Run(fmt.Sprint(shape, "/", roundTrip), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					lockers := deployment{scattered(roundTrip)}.lockers(t, len(sets))
					for night := range 30 {
						if runs := tryAtOnce(t, lockers, sets); runs != 1 {
							t.Errorf("night %d: the job ran %d times, want once", night, runs)
						}
					}
				})
			})
		}
	}
}

// tryAtOnce lets each Locker try one of sets, and returns how many have run their job.
func tryAtOnce(t *testing.T, lockers []*Locker, sets [][]string) int64 {
	t.Helper()
	var runs atomic.Int64
	var replicas sync.WaitGroup
	for i, l := range lockers {
		replicas.Go(func() {
			err := l.TryDoMany(t.Context(), sets[i], nil, func(context.Context, []fencedstore.Fence) error {
				runs.Add(1)
				pass(5 * time.Second)
				return nil
			})
			if err != nil && !errors.Is(err, ErrHeld) {
				t.Errorf("got %v, want nil or ErrHeld", err)
			}
		})
	}
	replicas.Wait()
	return runs.Load()
}

func TestTryForASetGivesUpSoon(t *testing.T) {
	t.Parallel()
	const atOnce = rivalTime / rivalPolls
	for busy, want := range map[string]time.Duration{"a": atOnce, "b": rivalTime + atOnce, "c": atOnce} {
		t.Run(busy, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				d.occupy(t, busy, time.Hour)
				began := time.Now()
				_, err := d.locker(t, Options{}).TryAcquireMany(t.Context(), []string{"a", "b", "c"}, nil)
				if held, ok := errors.AsType[*HeldError](err); !ok || held.Resource != busy {
					t.Errorf("got %v, want ErrHeld for %q", err, busy)
				}
				if took := time.Since(began); took >= want {
					t.Errorf("the call took %v, want less than %v", took, want)
				}
				d.wantLive(t, 1)
			})
		})
	}
}

func TestTryThatCannotOutlastItsRivalDoesNotReportAHolder(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.occupy(t, "b", rivalTime/2)
		err := d.locker(t, Options{}).TryDoMany(expiringIn(t, rivalTime/4), []string{"a", "b", "c"}, nil, noWorkOnSet)
		if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, ErrHeld) {
			t.Errorf("got %v, want DeadlineExceeded without ErrHeld", err)
		}
		pass(time.Second)
		d.wantLive(t, 0)
	})
}
