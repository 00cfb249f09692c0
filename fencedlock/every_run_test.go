package fencedlock

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

var everyFiveMinutes = Job{Name: "j", Period: 5 * time.Minute}

// timeRuns makes each run take as long as length says, and collects the minutes that the runs have got.
func (f *fleet) timeRuns(length func(run int) time.Duration) (minutes func() []int) {
	var took []int
	f.fn = func(ctx context.Context, fence fencedstore.Fence, run int) error {
		began := time.Now()
		err := runFor(length(run))(ctx, fence, run)
		f.mu.Lock()
		defer f.mu.Unlock()
		took = append(took, int(time.Since(began).Round(time.Minute).Minutes()))
		return err
	}
	return func() []int {
		f.mu.Lock()
		defer f.mu.Unlock()
		return slices.Clone(took)
	}
}

func TestEveryStopsAJobThatOutgrowsItsPeriodOnlyOnce(t *testing.T) {
	t.Parallel()
	onEachFleet(t, everyFiveMinutes, func(f *fleet) {
		minutes := f.timeRuns(func(int) time.Duration { return 7 * time.Minute })
		stop := f.startMany(8)
		pass(20 * time.Minute)
		if got, want := minutes(), []int{5, 7, 7}; !slices.Equal(got, want) {
			f.t.Errorf("got runs of %v min, want %v", got, want)
		}
		f.wantLog("a run is being stopped", "MaxHold=5m0s")

		stop()
		before := len(minutes())
		f.startMany(8)
		pass(15 * time.Minute)
		if got, want := minutes()[before:], []int{7, 7}; !slices.Equal(got, want) {
			f.t.Errorf("after a deploy, got runs of %v min, want %v", got, want)
		}
	})
}

func TestEveryEndsHungRunsAndForgetsThemAfterASuccess(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts *AcquireOptions
		want []int
	}{
		"by default":   {nil, []int{5, 10, 20, 1, 5}},
		"with MaxHold": {&AcquireOptions{MaxHold: 3 * time.Minute}, []int{3, 3, 3, 1, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, everyFiveMinutes, func(f *fleet) {
				f.opts = c.opts
				minutes := f.timeRuns(func(run int) time.Duration {
					if run == 4 {
						return time.Minute
					}
					return day
				})
				f.startMany(3)
				pass(50 * time.Minute)
				if got := minutes(); len(got) < len(c.want) || !slices.Equal(got[:len(c.want)], c.want) {
					f.t.Errorf("got runs of %v min, want %v first", got, c.want)
				}
			})
		})
	}
}

func TestEveryKeepsTheLimitOfALongJobThroughAnEarlyFailure(t *testing.T) {
	t.Parallel()
	onEachFleet(t, everyFiveMinutes, func(f *fleet) {
		minutes := f.timeRuns(func(int) time.Duration { return 7 * time.Minute })
		work := f.fn
		f.fn = func(ctx context.Context, fence fencedstore.Fence, run int) error {
			if run == 3 {
				return errBadItem
			}
			return work(ctx, fence, run)
		}
		f.start()
		pass(20 * time.Minute)
		if got, want := minutes(), []int{5, 7, 7}; !slices.Equal(got, want) {
			f.t.Errorf("got runs of %v min, want %v", got, want)
		}
	})
}

func TestEveryEndsAHungWeeklyRunAfterADay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), weekly)
		f.failFirst(func(ctx context.Context, _ fencedstore.Fence) error {
			<-ctx.Done()
			return ctx.Err()
		})
		f.start()
		pass(day + time.Minute)
		f.wantRuns("27T00", "27T00")
		f.wantLog("a run is being stopped", "MaxHold=24h0m0s")
	})
}

func TestEveryRetriesAFailingWeeklyJobAtLeastHourly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), weekly)
		f.fn = failAlways
		f.start()
		pass(2 * time.Hour)
		before := len(f.runs())
		pass(4 * time.Hour)
		if got := len(f.runs()) - before; got < 4 || got > 7 {
			t.Errorf("got %d runs in 4 hours, want 4 to 7", got)
		}
	})
}
