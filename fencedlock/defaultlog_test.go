package fencedlock

import (
	"context"
	"log"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// captureDefaultLog replaces slog.Default, at every level. The test must not be parallel.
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

// makeMistakes causes each warning about a mistake once, and a lost lock.
func makeMistakes(t *testing.T, logger *slog.Logger) {
	t.Helper()
	d := deployment(fakeQuorum(1))
	store := &markStore{}
	l := d.locker(t, Options{TTL: 3 * time.Second, Stores: []fencedstore.Claimer{store}, Logger: logger})

	_ = mustAcquire(t, l, "r").Release(t.Context())

	_ = l.Do(t.Context(), "r", nil, func(_ context.Context, f fencedstore.Fence) error {
		store.apply(raiseMark)
		refusal := store.write(f)
		time.Sleep(3 * time.Second)
		return refusal
	})

	d.occupy(t, "r", 900*time.Millisecond)
	_ = l.Do(expiringIn(t, time.Second), "r", nil, workFor(time.Second))

	_ = l.Do(t.Context(), "lost", nil, func(ctx context.Context, f fencedstore.Fence) error {
		_ = l.ForceRelease(t.Context(), "lost", f.ID)
		<-ctx.Done()
		return ctx.Err()
	})
}

func TestOnlyMistakesAreLoggedWithoutALogger(t *testing.T) {
	captured := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) { makeMistakes(t, nil) })
	for _, warning := range []string{unusedWarning, refusedWarning, overloadWarning} {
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
