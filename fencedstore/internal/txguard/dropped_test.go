package txguard

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

// refuseAdopted simulates a write that cannot be guarded, and so fails if a lock adopts it.
func refuseAdopted(ctx context.Context) error {
	ctx = Adopt(ctx, sqltext.Text{Writes: true})
	if !lockedcall.IsAdopted(ctx) {
		return nil
	}
	return ExplainAdopted(ctx, fencedstore.ErrInvalidArgument)
}

// databaseLog is a log whose lines are writes without a context.
type databaseLog struct{ lines atomic.Int64 }

func (l *databaseLog) Write(p []byte) (int, error) {
	if err := refuseAdopted(context.Background()); err != nil {
		return 0, err
	}
	l.lines.Add(1)
	return len(p), nil
}

// This test is not parallel, because it replaces the default logger.
func TestDroppedWritesDoNotFloodTheLog(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	var log databaseLog
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	droppedLines = lineQuota{}
	synctest.Test(t, func(t *testing.T) {
		lockedcall.Run(t.Context(), func() {
			for range 120 {
				if err := refuseAdopted(t.Context()); !errors.Is(err, fencedstore.ErrInvalidArgument) {
					t.Errorf("got %v, want ErrInvalidArgument", err)
				}
				<-time.After(time.Second)
			}
		})
	})
	if got := log.lines.Load(); got != 2*linesPerMinute {
		t.Errorf("got %d lines in two minutes, want %d", got, 2*linesPerMinute)
	}
}
