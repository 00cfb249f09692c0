package fencedlock

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// captureDefaultLog records everything that is logged to slog.Default. Tests that use it must not
// be parallel.
func captureDefaultLog(t *testing.T) *warningLog {
	t.Helper()
	logger, writer, flags := slog.Default(), log.Writer(), log.Flags()
	t.Cleanup(func() {
		slog.SetDefault(logger)
		log.SetOutput(writer)
		log.SetFlags(flags)
	})
	captured := &warningLog{}
	slog.SetDefault(slog.New(slog.NewTextHandler(captured, &slog.HandlerOptions{Level: slog.LevelDebug})))
	return captured
}

// ignoreRefusal is a job that ignores a refused write, and keeps running past the next renewal.
func ignoreRefusal(ctx context.Context, f fencedstore.Fence) error {
	_ = fencedstore.ReportWrite(ctx, &fencedstore.NotClaimedError{Fence: f})
	return workFor(DefaultTTL)(ctx, f)
}

// makeMistakes causes three warnings: an unused lock, an ignored refusal of a write, and overload.
// It also loses a lock.
func makeMistakes(t *testing.T, logger *slog.Logger) {
	t.Helper()
	d := deployment(fakeQuorum(1))
	l := d.locker(t, Options{Stores: []fencedstore.Claimer{&claims{}}, Logger: logger})

	_ = mustAcquire(t, l, "r").Release(t.Context())

	_ = l.Do(t.Context(), "r", nil, ignoreRefusal)

	disconnectUnder(t, l, "r")

	_ = l.Do(t.Context(), "lost", nil, func(ctx context.Context, f fencedstore.Fence) error {
		_ = l.ForceRelease(t.Context(), "lost", f.ID)
		<-ctx.Done()
		return ctx.Err()
	})
}

func TestOnlyMistakesAreLoggedWithoutALogger(t *testing.T) {
	captured := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) { makeMistakes(t, nil) })
	for _, warning := range []string{unusedWarning, refusedWarning, canceledWarning} {
		if got := captured.count(warning); got != 1 {
			t.Errorf("got %d warnings %q, want 1", got, warning)
		}
	}
	if got := captured.count("\n"); got != 3 {
		t.Errorf("got %d lines, want only the three warnings:\n%s", got, captured.text.String())
	}
}

func TestLoggerKeepsTheDefaultLogEmpty(t *testing.T) {
	captured := captureDefaultLog(t)
	own := &warningLog{}
	synctest.Test(t, func(t *testing.T) { makeMistakes(t, own.logger()) })
	synctest.Test(t, func(t *testing.T) { makeMistakes(t, slog.New(slog.DiscardHandler)) })
	if captured.count("\n") != 0 || own.count("\n") <= 3 {
		t.Errorf("got the default log %q and the Logger's %q, want all lines in the second", captured.text.String(), own.text.String())
	}
}

func TestRefusedJobsDoNotFloodTheDefaultLog(t *testing.T) {
	const jobs = 30
	captured := captureDefaultLog(t)
	own := &warningLog{}
	for _, logger := range []*slog.Logger{nil, own.logger()} {
		synctest.Test(t, func(t *testing.T) {
			l := deployment(fakeQuorum(1)).locker(t, Options{Logger: logger})
			for i := range jobs {
				_ = l.Do(t.Context(), fmt.Sprint("order/", i), nil, ignoreRefusal)
			}
		})
	}
	if byDefault, byLogger := captured.count(refusedWarning), own.count(refusedWarning); byDefault != 10 || byLogger != jobs {
		t.Errorf("got %d warnings by default and %d in a Logger, want 10 and %d", byDefault, byLogger, jobs)
	}
}

// sqlLikeStore is a fake SQL store. It turns on the Locker's warning about jobs that never use
// their fence.
type sqlLikeStore struct {
	bridge.GuardReporter
	claims
}

// A leader is cancelled before it can use its fence, and returns nil. The Locker must not warn that
// the lock went unused.
func TestJobThatItsCallerStopsIsNoMistake(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var own warningLog
		l := deployment(fakeQuorum(1)).locker(t, Options{Stores: []fencedstore.Claimer{&sqlLikeStore{}}, Logger: own.logger()})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		_ = l.Elect(ctx, "leader", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			stop()
			<-ctx.Done()
			return nil
		})
		if got := own.count(unusedWarning); got != 0 {
			t.Errorf("got %d warnings about a stopped leader, want none", got)
		}

		// This job runs past its deadline and never uses its fence. Here the Locker must warn.
		_ = l.Do(expiringIn(t, time.Second), "job", nil, func(_ context.Context, f fencedstore.Fence) error {
			return workFor(2*time.Second)(t.Context(), f)
		})
		if got := own.count(unusedWarning); got != 1 {
			t.Errorf("got %d warnings about a job that outlasts its deadline, want 1", got)
		}
	})
}

func TestOutageIsLoggedOnceForEachLocker(t *testing.T) {
	captured := captureDefaultLog(t)
	for _, name := range []string{"Do", "DoAny", "DoMany", "Elect"} {
		synctest.Test(t, func(t *testing.T) {
			d := deployment(fakeQuorum(1))
			l := d.locker(t, Options{})
			if err := l.Do(t.Context(), "r", nil, noWork); err != nil {
				t.Fatal(err)
			}
			d.fault(func(context.Context, *backendtest.Call) error {
				return &backend.TransientError{Err: syscall.ECONNREFUSED}
			})
			before := captured.count("\n")
			var waiters sync.WaitGroup
			for _, resource := range numbered(20) {
				waiters.Go(func() { _ = callsFor(l, resource)[name](expiringIn(t, 55*time.Second)) })
			}
			waiters.Wait()
			d.fault(nil)
			if got := captured.count("\n") - before; got != 4 {
				t.Errorf("%s: got %d lines in 55 s, want 4:\n%s", name, got, captured.text.String())
			}
		})
	}
}
