// Package silence_test makes connections stop responding, as when a host vanishes. A call under a
// lock must return soon after its context ends, report its outcome correctly, and release the lock.
package silence_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.MainWaiting(m) }

const (
	// grace is how long the library waits for an answer after a context has ended.
	grace = 5 * time.Second
	// patience is the timeout after which a call counts as hung.
	patience = 30 * time.Second
)

var quiet = slog.New(slog.DiscardHandler)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	return result
}

func await(t *testing.T, result <-chan error) error {
	t.Helper()
	select {
	case err := <-result:
		return err
	case <-time.After(patience):
		t.Fatalf("the call still hangs %v after the end of its context", patience)
		return nil
	}
}

func withPatience(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	return ctx
}
