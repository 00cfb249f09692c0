package testenv

import (
	"log"
	"log/slog"
	"strings"
	"sync"
	"testing"
)

// Log collects the lines of a logger. It is safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	text strings.Builder
}

// CaptureDefaultLog collects the lines of slog.Default until the test ends. The test must not be parallel.
func CaptureDefaultLog(tb testing.TB) *Log {
	tb.Helper()
	logger, output, flags := slog.Default(), log.Writer(), log.Flags()
	tb.Cleanup(func() {
		slog.SetDefault(logger)
		log.SetOutput(output) // SetDefault redirects package log, and does not undo that
		log.SetFlags(flags)
	})
	captured := new(Log)
	slog.SetDefault(captured.Logger())
	return captured
}

// Logger returns a logger that writes to l, from level Info up.
func (l *Log) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

// Write implements io.Writer.
func (l *Log) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

// String returns all lines so far.
func (l *Log) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}
