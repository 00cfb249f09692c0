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

// databaseLog is a log whose lines are unfenced writes.
type databaseLog struct{ lines atomic.Int64 }

func (l *databaseLog) Write(p []byte) (int, error) {
	if err := CheckUnguarded(context.Background(), sqltext.Text{Writes: true}); err != nil {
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
		lockedcall.Run(func() {
			for range 120 {
				if err := CheckUnguarded(t.Context(), sqltext.Text{Writes: true}); !errors.Is(err, fencedstore.ErrNoFence) {
					t.Errorf("got %v, want ErrNoFence", err)
				}
				<-time.After(time.Second)
			}
		})
	})
	if got := log.lines.Load(); got != 2*linesPerMinute {
		t.Errorf("got %d lines in two minutes, want %d", got, 2*linesPerMinute)
	}
}
