package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/retry"
)

// The clock of synctest starts on Saturday, 1 January 2000, at midnight UTC. These tests write a
// period as its day and hour, such as 01T00.

var (
	hourly     = Job{Name: "j", Period: time.Hour}
	daily      = Job{Name: "j", Period: day}
	weekly     = Job{Name: "j", Period: 7 * day}
	errBadItem = errors.New("a bad item")
)

// fleet runs one job on several replicas, and records its runs and its log.
type fleet struct {
	t        *testing.T
	d        deployment
	job      Job
	resource string
	opts     *AcquireOptions
	hooks    *Hooks
	ttl      time.Duration // of the Lockers
	store    *memstore.Store
	clock    *skewed
	level    slog.Level
	// fn is the job, if it does anything. run counts the runs of all replicas from 1.
	fn func(ctx context.Context, f fencedstore.Fence, run int) error

	mu   sync.Mutex
	dues []string
	log  strings.Builder
}

func newFleet(t *testing.T, d deployment, job Job) *fleet {
	t.Helper()
	return &fleet{t: t, d: d, job: job, resource: "r", store: memstore.New(), clock: newSkewed(), level: slog.LevelWarn}
}

func onEachFleet(t *testing.T, job Job, test func(f *fleet)) {
	t.Helper()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		test(newFleet(t, d, job))
	})
}

// Write adds to the log.
func (f *fleet) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.log.Write(p)
}

func (f *fleet) locker() *Locker {
	logger := slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: f.level}))
	opts := &Options{Stores: []fencedstore.Claimer{f.store}, Logger: logger, Hooks: f.hooks, TTL: f.ttl}
	if len(f.d) == 1 {
		return testLocker(f.t, f.d[0], f.clock, opts)
	}
	opts.NodesPersist = true
	return quorumLocker(f.t, f.d, f.clock, opts)
}

func (f *fleet) run(ctx context.Context, fence fencedstore.Fence, due time.Time) error {
	f.mu.Lock()
	f.dues = append(f.dues, due.Format("02T15"))
	run := len(f.dues)
	f.mu.Unlock()
	if f.fn == nil {
		return nil
	}
	return f.fn(ctx, fence, run)
}

// start starts a replica.
func (f *fleet) start() (stop func()) { return f.startOn(f.locker()) }

func (f *fleet) startOn(l *Locker) (stop func()) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := l.Every(ctx, f.resource, f.job, f.opts, f.run); !errors.Is(err, context.Canceled) {
			f.t.Errorf("got %v, want context.Canceled", err)
		}
	})
	stop = func() {
		cancel()
		wg.Wait()
	}
	f.t.Cleanup(stop)
	return stop
}

func (f *fleet) startMany(replicas int) (stop func()) {
	stops := make([]func(), replicas)
	for i := range stops {
		stops[i] = f.start()
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// sibling returns a fleet with its own function, clock and log, for the same job.
func (f *fleet) sibling() *fleet {
	other := newFleet(f.t, f.d, f.job)
	other.store = f.store
	return other
}

func (f *fleet) runs() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.dues)
}

func (f *fleet) wantRuns(dues ...string) {
	f.t.Helper()
	if got := f.runs(); !slices.Equal(got, dues) {
		f.t.Errorf("got runs for %v, want %v", got, dues)
	}
}

// wantLog expects a line that has all of texts. Without texts, it expects an empty log.
func (f *fleet) wantLog(texts ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	log := f.log.String()
	for line := range strings.Lines(log) {
		if len(texts) > 0 && !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) }) {
			return
		}
	}
	if len(texts) > 0 || log != "" {
		f.t.Errorf("want a log line with %q, got:\n%.3000s", texts, log)
	}
}

func (f *fleet) countInLog(text string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return strings.Count(f.log.String(), text)
}

func failAlways(context.Context, fencedstore.Fence, int) error { return errBadItem }

// runFor returns a job that takes d, unless it is stopped.
func runFor(d time.Duration) func(context.Context, fencedstore.Fence, int) error {
	return func(ctx context.Context, _ fencedstore.Fence, _ int) error {
		retry.Wait(ctx, d)
		return ctx.Err()
	}
}

// failFirst makes the first run call fault. Later runs succeed.
func (f *fleet) failFirst(fault func(ctx context.Context, own fencedstore.Fence) error) {
	f.fn = func(ctx context.Context, own fencedstore.Fence, run int) error {
		if run > 1 {
			return nil
		}
		return fault(ctx, own)
	}
}

func (f *fleet) outage(d time.Duration) {
	f.d.fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
	time.AfterFunc(d, func() { f.d.fault(nil) })
}

func (f *fleet) countRequests() *atomic.Int64 {
	requests := new(atomic.Int64)
	f.d.fault(func(context.Context, *backendtest.Call) error {
		requests.Add(1)
		return nil
	})
	return requests
}

func TestEveryRunsEachPeriodOnceAndLeavesTheResourceFree(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		for range 4 {
			pass(40 * time.Minute)
			f.start()
		}
		pass(time.Minute)
		f.wantRuns("01T00", "01T01", "01T02")
		f.wantLog()
		if err := f.locker().TryDo(f.t.Context(), "r", nil, noWork); err != nil {
			f.t.Errorf("a handler got %v", err)
		}
	})
}

func TestEveryKeepsDifferentJobsApart(t *testing.T) {
	t.Parallel()
	jobs := []struct {
		resource string
		job      Job
	}{
		{"r", hourly},
		{"r", Job{Name: "k", Period: time.Hour}},
		{"r", Job{Name: "latest", Period: time.Hour}},
		{"r", Job{Name: "j/1h0m0s/0s", Period: time.Hour}},
		{"r", Job{Name: "j%2F1h0m0s%2F0s", Period: time.Hour}},
		{"r", Job{Name: "{a}:lock", Period: time.Hour}},
		{"r}:job/j", hourly},
		{strings.Repeat("{", 512), Job{Name: strings.Repeat("é", MaxLabel/2), Period: time.Hour}},
	}
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		for _, c := range jobs {
			f := newFleet(t, d, c.job)
			f.resource = c.resource
			f.start()
			pass(time.Second)
			f.wantRuns("01T00")
			f.wantLog()
		}
	})
}

func TestEveryRemembersASuccessForLongerThanMaxTTL(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Period: 7 * day, Offset: 2 * time.Hour}, func(f *fleet) {
		for range 8 {
			stop := f.start()
			pass(day)
			stop()
		}
		f.wantRuns("27T02", "03T02") // Mondays
		f.wantLog()
	})
}

func TestEveryRepeatsARunThatHasNotSucceeded(t *testing.T) {
	t.Parallel()
	for cause, fault := range map[string]func(context.Context, *fleet, fencedstore.Fence) error{
		"a bad item":        func(context.Context, *fleet, fencedstore.Fence) error { return errBadItem },
		"panic: a bad item": func(context.Context, *fleet, fencedstore.Fence) error { panic(errBadItem) },
		"invalid argument":  func(context.Context, *fleet, fencedstore.Fence) error { return ErrInvalidArgument },
		"closed":            func(context.Context, *fleet, fencedstore.Fence) error { return ErrClosed },
		"held for the longest time": func(ctx context.Context, _ *fleet, _ fencedstore.Fence) error {
			<-ctx.Done()
			return nil
		},
		"is lost": func(ctx context.Context, f *fleet, _ fencedstore.Fence) error {
			f.d.each((*backendtest.Memory).Wipe)
			<-ctx.Done()
			return nil
		},
		"stale": func(ctx context.Context, f *fleet, own fencedstore.Fence) error {
			_ = f.store.Claim(ctx, fencedstore.Fence{Resource: "r", ID: own.ID + 1, Holder: "h"})
			_ = f.store.Write(ctx, own, "k", nil)
			return nil
		},
		"unknown": func(ctx context.Context, _ *fleet, own fencedstore.Fence) error {
			_ = fencedstore.ReportWrite(ctx, &fencedstore.UnknownOutcomeError{Op: "commit", Fence: own})
			return nil
		},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, hourly, func(f *fleet) {
				f.failFirst(func(ctx context.Context, own fencedstore.Fence) error { return fault(ctx, f, own) })
				f.start()
				pass(90 * time.Minute)
				f.wantRuns("01T00", "01T00", "01T01")
				f.wantLog("is not finished", "job=j", "due=2000-01-01T00", cause)
			})
		})
	}
}

func TestEveryFinishesARunThatReturnsNilAtAShutdown(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(ctx context.Context, _ fencedstore.Fence) error {
			<-ctx.Done()
			return nil
		})
		stop := f.start()
		pass(time.Minute)
		f.start()
		stop()
		pass(time.Minute)
		f.wantRuns("01T00", "01T00")
		f.wantLog("has given up a period", "context canceled")
	})
}

func TestEveryTakesOverFromAFunctionThatIgnoresItsContext(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			<-f.t.Context().Done()
			return nil
		})
		f.start()
		f.start()
		pass(90 * time.Minute)
		f.wantRuns("01T00", "01T00", "01T01")
		f.wantLog("a run is being stopped", "held for the longest time")
	})
}

func TestEveryLetsARunOutlastItsPeriodWithinMaxHold(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.opts = &AcquireOptions{MaxHold: 2 * time.Hour}
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			pass(70 * time.Minute)
			return nil
		})
		f.start()
		f.start()
		pass(130 * time.Minute)
		f.wantRuns("01T00", "01T01", "01T02")
	})
}

func TestEveryRunsAFailingDailyJobAboutFortyTimes(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		f.fn = func(_ context.Context, _ fencedstore.Fence, run int) error {
			if f.runs()[run-1] == "01T00" {
				return errBadItem
			}
			return nil
		}
		f.start()
		pass(day + time.Second) // the next day's run is on time
		f.wantLog("has given up a period", "due=2000-01-01T00", "a bad item")
		if runs := f.runs(); len(runs) < 36 || len(runs) > 50 || runs[len(runs)-1] != "02T00" {
			f.t.Errorf("got runs for %v, want about 40 that fail, and one for the next day", runs)
		}
	})
}

func TestEveryRunsNoPeriodAfterANewerOneHasSucceeded(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(ctx context.Context, _ fencedstore.Fence) error {
			pass(70 * time.Minute) // as if the process were paused
			return ctx.Err()
		})
		f.start()
		pass(65 * time.Minute)
		f.start()
		pass(30 * time.Minute)
		f.wantRuns("01T00", "01T01")
		f.wantLog("has skipped periods", "from=2000-01-01T00", "until=2000-01-01T01")
	})
}

// A run that fails may have committed some work, which an older period must not overwrite.
func TestEveryRunsNoPeriodAfterANewerOneHasBegun(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.fn = func(_ context.Context, _ fencedstore.Fence, run int) error {
			if run == 1 {
				pass(70 * time.Minute) // as if the process were paused
			}
			return errBadItem
		}
		f.start()
		pass(time.Minute)
		f.start()
		pass(80 * time.Minute)
		if runs := f.runs(); !slices.IsSorted(runs) || !slices.Contains(runs, "01T01") {
			f.t.Errorf("got runs for %v, want two periods in order", runs)
		}
		f.wantLog("has skipped periods", "from=2000-01-01T00", "until=2000-01-01T01")
	})
}

func TestEveryLogsThePeriodsInWhichNoReplicaWasRunning(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		stop := f.start()
		pass(time.Minute)
		stop()
		pass(5 * time.Hour)
		f.start()
		pass(time.Minute)
		f.wantRuns("01T00", "01T04", "01T05")
		f.wantLog("has skipped periods", "from=2000-01-01T01", "until=2000-01-01T04")
	})
}

func TestEveryLogsNoSkipOfPeriodsThatAnotherReplicaHasFinished(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Period: time.Second}, func(f *fleet) {
		f.start()
		slow := f.sibling()
		slow.hooks = &Hooks{JobSucceeded: func(context.Context, string, Job, time.Time, time.Time) { pass(10 * time.Second) }}
		pass(100 * time.Millisecond)
		slow.start()
		pass(time.Minute)
		slow.wantLog()
	})
}

func TestEveryCountsAHandOverAsASuccess(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		worker := f.locker()
		f.fn = func(ctx context.Context, _ fencedstore.Fence, _ int) error {
			return HandOver(ctx, time.Minute, func(_ context.Context, ticket Ticket) error {
				time.AfterFunc(time.Second, func() { _ = worker.Discard(f.t.Context(), ticket) })
				return nil
			})
		}
		f.start()
		f.start()
		pass(30 * time.Minute)
		f.wantRuns("01T00")
		f.wantLog()
	})
}

func TestEveryCallsItsHooksWithoutTheLock(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			pass(time.Minute)
			return nil
		})
		handler := f.locker()
		var handled atomic.Int32
		f.hooks = &Hooks{JobSucceeded: func(context.Context, string, Job, time.Time, time.Time) {
			if handler.Do(f.t.Context(), "r", nil, noWork) == nil {
				handled.Add(1)
			}
		}}
		f.start()
		f.start()
		pass(2 * time.Minute)
		if n := handled.Load(); n != 2 {
			f.t.Errorf("the hooks of %d replicas have got the job's lock, want 2", n)
		}
	})
}

func TestEveryReportsNoSuccessFromAWrongCounter(t *testing.T) {
	t.Parallel()
	for name, shift := range map[string]time.Duration{"an old snapshot": -day, "a clock that was ahead": day} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, hourly, func(f *fleet) {
				var successes atomic.Int32
				f.hooks = &Hooks{JobSucceeded: func(context.Context, string, Job, time.Time, time.Time) { successes.Add(1) }}
				f.fn = func(context.Context, fencedstore.Fence, int) error { return errBadItem }
				if shift < 0 {
					f.start()
					pass(time.Minute)
				}
				f.d.each(func(m *backendtest.Memory) {
					m.Edit(func(model *backendtest.Model) {
						model.Counters["fenced:{r}:job/j/1h0m0s/0s/done:fence"] = time.Now().Add(shift).UnixMicro()
					})
				})
				if shift > 0 {
					f.start()
				}
				pass(time.Hour)
				if n := successes.Load(); n > 0 {
					f.t.Errorf("got %d successes of a job that always fails", n)
				}
			})
		})
	}
}

func TestEveryFreesTheResourceIfRedisRefusesOnlyItsRecord(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.d.fault(func(_ context.Context, c *backendtest.Call) error {
			if strings.Contains(c.Keys.Lock, "/done/") && c.Op != backendtest.Inspect {
				return backendtest.ErrDown
			}
			return nil
		})
		f.start()
		pass(2 * DefaultTTL)
		f.wantLog("but may be repeated")
		if err := f.locker().TryDo(f.t.Context(), "r", nil, noWork); err != nil {
			f.t.Errorf("a handler got %v", err)
		}
	})
}

func TestEveryLogsThatItsDeadlineHasEndedIt(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		startUp, cancel := context.WithTimeout(f.t.Context(), time.Minute)
		defer cancel()
		if err := f.locker().Every(startUp, "r", hourly, nil, f.run); !errors.Is(err, context.DeadlineExceeded) {
			f.t.Errorf("got %v, want DeadlineExceeded", err)
		}
		f.wantLog("has stopped for good", "deadline exceeded")
	})
}

func TestEveryLogsAHolderThatNeverLeaves(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		mustAcquire(f.t, f.locker(), "r")
		f.start()
		pass(61 * time.Minute)
		f.wantRuns()
		f.wantLog("is not finished", "is held by")
	})
}

// Each wait for the lock outlasts several periods here.
func TestEveryIsNotStarvedByBusyHandlers(t *testing.T) {
	t.Parallel()
	onEachFleet(t, Job{Name: "j", Period: time.Second}, func(f *fleet) {
		for range 2 {
			_, stop := loopJobs(f.t, f.locker(), "r", 5*time.Second)
			defer stop()
		}
		f.start()
		pass(2 * time.Minute)
		if runs := len(f.runs()); runs < 8 {
			f.t.Errorf("got %d runs, want one in each of the handlers' rounds", runs)
		}
	})
}

func TestEveryRunsSoonAfterAnOutage(t *testing.T) {
	t.Parallel()
	onEachFleet(t, daily, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error { return errBadItem })
		f.outage(2 * time.Hour)
		f.start()
		pass(2*time.Hour + 25*time.Second)
		f.wantRuns("01T00", "01T00") // the pause after the failed run was short too
		f.wantLog("is not finished", "unavailable")
	})
}

func TestEveryLogsThePeriodsOfAnOutage(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.start()
		pass(30 * time.Minute)
		f.outage(4 * time.Hour)
		pass(4*time.Hour + time.Minute)
		f.wantRuns("01T00", "01T03", "01T04")
		f.wantLog("has skipped periods", "from=2000-01-01T01", "until=2000-01-01T03")
	})
}

func TestEveryRecordsASuccessThroughAnOutage(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			f.outage(10 * time.Second)
			return nil
		})
		f.start()
		f.start()
		pass(30 * time.Minute)
		f.wantRuns("01T00")
	})
}

func TestEveryLogsASuccessThatItCannotRecord(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			f.outage(5 * time.Minute)
			return nil
		})
		f.start()
		pass(90 * time.Minute)
		f.wantRuns("01T00", "01T01")
		f.wantLog("has succeeded, but may be repeated", "unavailable")
	})
}

func TestEveryFollowsTheWallClock(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		step time.Duration
		runs []string
		log  []string
	}{
		"a little back": {-45 * time.Minute, []string{"01T00", "01T01"}, nil},
		"far back":      {-10 * day, []string{"01T00", "22T00", "22T01", "22T02"}, []string{"the clock was set back"}},
		"a little on":   {time.Hour, []string{"01T00", "01T01", "01T02", "01T03"}, nil},
		"far on":        {10 * day, []string{"01T00", "10T23", "11T00", "11T01", "11T02"}, []string{"has skipped periods", "from=2000-01-01T01", "until=2000-01-10T23"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachFleet(t, hourly, func(f *fleet) {
				f.start()
				pass(30 * time.Minute)
				f.clock.step(c.step)
				pass(2 * time.Hour)
				f.wantRuns(c.runs...)
				f.wantLog(c.log...)
				if reads := f.d[0].Count(backendtest.Inspect); reads > 6*len(c.runs) { // a late run has the most
					f.t.Errorf("got %d reads for %d runs", reads, len(c.runs))
				}
			})
		})
	}
}

func TestEveryReportsEachSuccessOnEachReplica(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.fn = func(context.Context, fencedstore.Fence, int) error {
			pass(5 * time.Minute)
			return nil
		}
		var scheduled atomic.Int32
		watch := func() (successes chan string, stop func()) {
			successes = make(chan string, 10)
			f.hooks = &Hooks{
				JobScheduled: func(context.Context, string, Job) func() {
					scheduled.Add(1)
					return func() { scheduled.Add(-1) }
				},
				JobSucceeded: func(_ context.Context, resource string, job Job, due, at time.Time) {
					successes <- fmt.Sprint(resource, " ", job.Name, " ", due.Format("2006 15:04"), " at ", at.Format("15:04 MST"))
				},
			}
			return successes, f.start()
		}
		want := func(successes chan string, times ...string) {
			close(successes)
			var got []string
			for success := range successes {
				got = append(got, strings.TrimPrefix(success, "r j "))
			}
			if !slices.Equal(got, times) {
				f.t.Errorf("got successes at %q, want %q", got, times)
			}
		}
		first, stopFirst := watch()
		second, stopSecond := watch()
		pass(90 * time.Minute)
		stopFirst()
		stopSecond()
		want(first, "2000 00:00 at 00:05 UTC", "2000 01:00 at 01:05 UTC")
		want(second, "2000 00:00 at 00:05 UTC", "2000 01:00 at 01:05 UTC")

		pass(10 * time.Hour)
		restarted, stop := watch()
		pass(time.Minute)
		if n := scheduled.Load(); n != 1 {
			f.t.Errorf("got %d scheduled jobs, want 1", n)
		}
		stop()
		want(restarted, "0001 00:00 at 01:05 UTC")
	})
}

func TestEveryLeavesNoLockAfterAPanicInAHook(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		f.failFirst(func(context.Context, fencedstore.Fence) error {
			pass(time.Minute)
			return nil
		})
		f.start()
		synctest.Wait()
		f.hooks = &Hooks{JobSucceeded: func(context.Context, string, Job, time.Time, time.Time) { panic(errBadItem) }}
		defer func() {
			if v := recover(); v != errBadItem { //nolint:errorlint // it is that very value
				f.t.Errorf("got the panic %v, want the hook's", v)
			}
			if err := f.locker().TryDo(f.t.Context(), "r", nil, noWork); err != nil {
				f.t.Errorf("a handler got %v", err)
			}
		}()
		_ = f.locker().Every(f.t.Context(), "r", hourly, nil, f.run)
	})
}

func TestEveryRefusesAndLogsMistakesBeforeAnyRequest(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		l := f.locker()
		ctx := f.t.Context()
		requests := f.countRequests()
		withJob := func(job Job) error { return l.Every(ctx, "r", job, nil, f.run) }
		for _, c := range []struct {
			argument string
			err      error
		}{
			{"Job.Name", withJob(Job{Period: time.Hour})},
			{"Job.Name", withJob(Job{Name: "j\r", Period: time.Hour})},
			{"Job.Name", withJob(Job{Name: strings.Repeat("j", 1<<20), Period: time.Hour})},
			{"Job.Period", withJob(Job{Name: "j"})},
			{"Job.Period", withJob(Job{Name: "j", Period: 3600})},
			{"Job.Period", withJob(Job{Name: "j", Period: 1 << 62})},
			{"Job.Offset", withJob(Job{Name: "j", Period: day, Offset: 7200})},
			{"Job.Offset", withJob(Job{Name: "j", Period: day, Offset: -time.Hour})},
			{"Job.Offset", withJob(Job{Name: "j", Period: day, Offset: day})},
			{"Job.Offset", withJob(Job{Name: "j", Months: 1, Offset: 31 * day})},
			{"Job.Offset", withJob(Job{Name: "j", Months: 3, Offset: 92 * day})},
			{"Job.Months", withJob(Job{Name: "j", Months: 1, Period: day})},
			{"Job.Months", withJob(Job{Name: "j", Months: 5})},
			{"Job.Months", withJob(Job{Name: "j", Months: -1})},
			{"Job.Location", withJob(Job{Name: "j", Period: time.Hour, Location: time.Local})},
			{"fn", l.Every(ctx, "r", hourly, nil, nil)},
			{"resource", l.Every(ctx, "", hourly, nil, f.run)},
			{"resource", l.Every(ctx, strings.Repeat("r", 513), hourly, nil, f.run)},
			{"AcquireOptions.KeepFor", l.Every(ctx, "r", hourly, &AcquireOptions{KeepFor: time.Second}, f.run)},
			{"AcquireOptions.TTL", l.Every(ctx, "r", hourly, &AcquireOptions{TTL: 30}, f.run)},
			{"AcquireOptions.MaxHold", l.Every(ctx, "r", hourly, &AcquireOptions{MaxHold: -1}, f.run)},
		} {
			if e, ok := errors.AsType[*ArgumentError](c.err); !ok || e.Name != c.argument || !errors.Is(c.err, ErrInvalidArgument) {
				f.t.Errorf("got %.200v, want an ErrInvalidArgument for %s", c.err, c.argument)
			}
			f.wantLog("has stopped for good", c.argument)
		}
		if n := requests.Load(); n > 0 {
			f.t.Errorf("got %d requests, want none", n)
		}
	})
}

func TestEveryEndsUnderItsOwnLockAndAtClose(t *testing.T) {
	t.Parallel()
	onEachFleet(t, hourly, func(f *fleet) {
		l := f.locker()
		err := l.Do(f.t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return l.Every(ctx, "r", hourly, nil, f.run)
		})
		if !errors.Is(err, ErrReentrant) {
			f.t.Errorf("got %v, want ErrReentrant", err)
		}
		time.AfterFunc(time.Minute, func() { _ = l.Close() })
		if err := l.Every(f.t.Context(), "r", hourly, nil, f.run); !errors.Is(err, ErrClosed) {
			f.t.Errorf("got %v, want ErrClosed", err)
		}
		f.wantRuns("01T00")
		f.wantLog("has stopped for good", "closed")
	})
}

func TestEverySendsAFewRequestsForEachPeriodAndReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const replicas, periods = 3, 24
		f := newFleet(t, fakeQuorum(1), hourly)
		f.fn = func(context.Context, fencedstore.Fence, int) error {
			pass(10 * time.Millisecond) // so that the other replicas queue
			return nil
		}
		for range replicas {
			f.start()
		}
		pass(30 * time.Minute)
		requests := f.countRequests()
		pass(periods * time.Hour)
		each := float64(requests.Load()) / (replicas * periods)
		t.Logf("%.1f requests", each)
		if each > 8 {
			t.Errorf("got %.1f requests for each period and replica, want at most 8", each)
		}
	})
}
