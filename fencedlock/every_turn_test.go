package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

func TestEveryLocksAndClaimsOnlyForARun(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		const jobs, replicas = 50, 10
		var acquires, claims atomic.Int32
		f.hooks = &Hooks{
			Waiting: func(context.Context, Wait) func() { acquires.Add(1); return nil },
			Claimed: func(context.Context, fencedstore.Fence, int, time.Duration) { claims.Add(1) },
		}
		f.fn = runFor(time.Second)
		ctx, cancel := context.WithCancel(f.t.Context())
		var wg sync.WaitGroup
		for range replicas {
			l := f.locker()
			for i := range jobs {
				wg.Go(func() { _ = l.Every(ctx, fmt.Sprint("r", i), hourly, nil, f.run) })
			}
		}
		pass(time.Minute)
		cancel()
		wg.Wait()
		if runs := len(f.runs()); runs != jobs || acquires.Load() != jobs || claims.Load() != jobs {
			f.t.Errorf("got %d acquires and %d claims for %d runs, want %d of each", acquires.Load(), claims.Load(), runs, jobs)
		}
	})
}

func TestEveryMakesAHandlerWaitForOneRunAtMost(t *testing.T) {
	t.Parallel()
	for name, result := range map[string]error{"failing": errBadItem, "longer than its period": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, Job{Name: "j", Period: time.Second}, func(f *fleet) {
				f.fn = func(context.Context, fencedstore.Fence, int) error {
					pass(3 * time.Second)
					return result
				}
				f.startMany(8)
				handler := f.locker()
				for range 40 {
					pass(time.Second)
					if err := handler.Do(f.t.Context(), "r", &AcquireOptions{MaxWait: 4 * time.Second}, noWork); err != nil {
						f.t.Fatalf("a handler got %v", err)
					}
				}
			})
		})
	}
}

func TestEverySharesThePauseAfterAFailedRun(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.opts = &AcquireOptions{MaxHold: 10 * time.Second} // limits a run, and not the pause
		f.fn = failAlways
		f.startMany(8)
		pass(25 * time.Minute) // the pauses have grown to 2 min
		before := len(f.runs())
		pass(30 * time.Minute)
		if runs := len(f.runs()) - before; runs < 12 || runs > 20 {
			f.t.Errorf("got %d runs, want about 15, as on one replica", runs)
		}
	})
}

func TestEveryPausesBrieflyAfterHoursWithoutReplicas(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		broken := f.sibling()
		broken.fn = failAlways
		stop := broken.start()
		pass(time.Hour)
		stop()
		pass(4 * time.Hour)
		f.fn = func(_ context.Context, _ fencedstore.Fence, run int) error {
			if run <= 2 {
				return errBadItem
			}
			return nil
		}
		f.startMany(3)
		pass(5 * time.Second)
		f.wantRuns("01T00", "01T00", "01T00")
	})
}

func TestEveryReachesAHealthyReplicaAmongBrokenOnes(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*fleet){
		"failing runs": func(f *fleet) { f.fn = failAlways },
		"no database": func(f *fleet) {
			f.opts = &AcquireOptions{Stores: []fencedstore.Claimer{claimerFunc(func(fencedstore.Fence) error { return errBadItem })}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, daily, func(f *fleet) {
				broken := f.sibling()
				damage(broken)
				broken.startMany(9)
				pass(time.Millisecond)
				f.start()
				pass(30 * time.Second)
				f.wantRuns("01T00")
			})
		})
	}
}

func TestEveryTakesOverFromAStoreThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		stuck := f.sibling()
		stuck.opts = &AcquireOptions{Stores: []fencedstore.Claimer{claimerFunc(func(fencedstore.Fence) error {
			<-f.t.Context().Done()
			return errBadItem
		})}}
		stuck.start()
		pass(time.Second)
		f.start()
		pass(DefaultClaimTimeout + 5*time.Second)
		f.wantRuns("01T00")
	})
}

func TestEveryTakesOverFromAHungRunWhoseLockIsForced(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		operator := f.locker()
		f.failFirst(func(ctx context.Context, own fencedstore.Fence) error {
			err := operator.ForceRelease(ctx, "r", own.ID)
			<-f.t.Context().Done()
			return err
		})
		f.startMany(2)
		pass(DefaultTTL)
		f.wantRuns("01T00", "01T00")
	})
}

// blockedLog is a log whose writes never return, as on a full pipe.
type blockedLog struct{ done <-chan struct{} }

func (b blockedLog) Write(p []byte) (int, error) {
	<-b.done
	return len(p), nil
}

func TestEveryTakesOverFromAReplicaThatBlocksWithTheTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), Job{Name: "j", Period: 10 * time.Second})
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			pass(35 * time.Second) // so that the next holder of the turn logs a skip
			return nil
		})
		f.start()
		pass(time.Second)
		logger := slog.New(slog.NewTextHandler(blockedLog{t.Context().Done()}, &slog.HandlerOptions{Level: slog.LevelWarn}))
		f.startOn(testLocker(t, f.d[0], f.clock, &Options{Logger: logger}))
		pass(10 * time.Minute)
		if runs := len(f.runs()); runs < 50 {
			t.Errorf("got %d runs, want one in each period after the first two minutes", runs)
		}
	})
}

func TestEveryDoesNotPauseIntoTheNextPeriod(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		end := time.Now().Add(day)
		f.fn = func(context.Context, fencedstore.Fence, int) error {
			if left := time.Until(end); left > 0 && left < 2*time.Hour {
				pass(left + time.Minute)
			}
			return errBadItem
		}
		pass(day - 3*time.Hour) // an hour of failures makes the pause long
		f.startMany(3)
		pass(3*time.Hour + 2*time.Minute)
		if runs := f.runs(); runs[len(runs)-1] != "02T00" {
			f.t.Errorf("got runs for %v, want one for the next day", runs)
		}
	})
}

// An operator can release the resource of a crashed replica, but not its turn.
func TestTurnDoesNotLastForALongTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), daily)
		f.opts = &AcquireOptions{TTL: time.Hour}
		f.fn = runFor(time.Hour)
		f.start()
		pass(time.Minute)
		turn := backend.NewKeys(DefaultPrefix, "r").Record("j/24h0m0s/0s/turn", "now")
		status, err := f.locker().inspect(t.Context(), "r", turn)
		if err != nil || !status.Held || status.TTL > DefaultTTL {
			t.Errorf("got %v and %v, want a turn that is held for at most %v", status, err, DefaultTTL)
		}
	})
}

func TestEveryEndsThePauseAtAShutdown(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		broken := f.sibling()
		broken.fn = failAlways
		stop := broken.start()
		pass(time.Hour)
		f.start()
		pass(time.Millisecond)
		stop()
		pass(time.Second)
		f.wantRuns("01T00")
	})
}

func TestEverySeesTheSuccessOfAReplicaThatHasLostItsTurn(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.fn = runFor(5 * time.Minute)
		f.start()
		pass(time.Minute)
		f.d.fault(func(_ context.Context, c *backendtest.Call) error {
			if strings.Contains(c.Keys.Lock, "/turn/") {
				return backendtest.ErrDown
			}
			return nil
		})
		pass(2 * DefaultTTL)
		f.d.fault(nil)
		f.start()
		pass(10 * time.Minute)
		f.wantRuns("01T00")
	})
}

func TestEveryIsRefusedUnderItsOwnLockWhileAnotherReplicaHasTheTurn(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		l := f.locker()
		err := l.Do(f.t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			f.start()
			pass(time.Second)
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return l.Every(ctx, "r", hourly, nil, f.run)
		})
		if !errors.Is(err, ErrReentrant) {
			f.t.Errorf("got %v, want ErrReentrant", err)
		}
	})
}

func TestEveryRefusesASecondCallUntilTheFirstIsCanceled(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			pass(time.Minute)
			return nil
		})
		l := f.locker()
		wantRefusal := func() {
			ctx, cancel := context.WithTimeout(f.t.Context(), time.Second)
			defer cancel()
			if err := l.Every(ctx, "r", hourly, nil, f.run); !errors.Is(err, ErrInvalidArgument) {
				f.t.Errorf("got %v, want ErrInvalidArgument", err)
			}
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		first, cancel := context.WithCancel(f.t.Context())
		wg.Go(func() { _ = l.Every(first, "r", hourly, nil, f.run) })
		pass(time.Second)
		wantRefusal()
		f.wantLog("has stopped for good", "is already scheduled")

		cancel() // the first call still waits for its run
		reloaded, cancel := context.WithCancel(f.t.Context())
		defer cancel()
		wg.Go(func() { _ = l.Every(reloaded, "r", hourly, nil, f.run) })
		pass(2 * time.Minute)
		f.wantRuns("01T00", "01T00")
		wantRefusal() // the end of the first call has not unregistered the second
	})
}

// The test replaces slog.Default, so it is not parallel.
func TestJobsShareOneWarningWhileTheDatabaseIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, fakeQuorum(1), hourly)
		defer slog.SetDefault(slog.Default())
		slog.SetDefault(slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: slog.LevelWarn})))
		down := claimerFunc(func(fencedstore.Fence) error { return errBadItem })
		l := testLocker(t, f.d[0], f.clock, &Options{Stores: []fencedstore.Claimer{down}})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() { _ = l.Every(ctx, fmt.Sprint("r", i), hourly, nil, f.run) })
		}
		pass(8 * time.Second)
		if lines := f.countInLog("level=WARN"); lines != 1 {
			t.Errorf("got %d warnings, want 1", lines)
		}

		// Those jobs must not hide another job's trouble.
		mustAcquire(t, f.locker(), "held")
		wg.Go(func() { _ = l.Every(ctx, "held", Job{Name: "night", Period: time.Minute}, nil, f.run) })
		pass(150 * time.Second)
		cancel()
		wg.Wait()
		if lines := f.countInLog("is held by"); lines != 2 {
			t.Errorf("got %d warnings of a holder that never leaves, want one for each period", lines)
		}
	})
}
