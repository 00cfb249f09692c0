// Package cancel_test ends the context of a write while its server is healthy. The write's result
// must be true, and its lock must live.
package cancel_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// patience is the timeout after which a call counts as hung.
const patience = 30 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errorOf[T any](_ T, err error) error { return err }

// start runs call on another goroutine, and returns a function that waits for its result.
func start[T any](t *testing.T, call func() T) (await func() T) {
	t.Helper()
	done := make(chan T, 1)
	go func() { done <- call() }()
	return func() (result T) {
		t.Helper()
		select {
		case result = <-done:
		case <-time.After(patience):
			t.Fatalf("the call still hangs after %v", patience)
		}
		return result
	}
}

// hold keeps a request on its way for long enough that its client can react to a cancellation.
func hold() { <-time.After(30 * time.Millisecond) }

func newLocker(t *testing.T, store fencedstore.Claimer) *fencedlock.Locker {
	t.Helper()
	return locktest.Start(t).Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, Logger: slog.New(slog.DiscardHandler)})
}

// result describes one write under a lock of its own.
type result struct {
	key       string // also the name of the lock
	err       error
	ctxErr    error // the error of the write's context
	lockEnded bool
}

// limitFunc returns the context of a write. Its cancel function runs after the write.
type limitFunc func(held context.Context, key string) (context.Context, context.CancelFunc)

func unlimited(held context.Context, _ string) (context.Context, context.CancelFunc) {
	return context.WithCancel(held)
}

// try writes a new key.
func (w *way) try(t *testing.T, limit limitFunc) result {
	t.Helper()
	r := result{key: rand.Text()}
	if w.prepare != nil {
		w.prepare(r.key)
	}
	ran := false
	err := w.locker.Do(t.Context(), r.key, nil, func(held context.Context, f fencedstore.Fence) error {
		ran = true
		ctx, cancel := limit(held, r.key)
		defer cancel()
		r.err = w.write(ctx, f, r.key)
		r.ctxErr = ctx.Err()
		r.lockEnded = held.Err() != nil
		return nil
	})
	if !ran || (err != nil && !r.lockEnded) {
		t.Errorf("Do has failed: %v", err)
	}
	return r
}

// warmUp opens a connection, and prepares its statements.
func (w *way) warmUp(t *testing.T) {
	t.Helper()
	must(t, w.try(t, unlimited).err)
}

// wantTrue checks that the lock has lived, and that the write has happened unless it has failed.
// A timeout can have any class but context.Canceled, because pgdriver and the server may notice it first.
func (w *way) wantTrue(t *testing.T, r result) {
	t.Helper()
	switch {
	case r.lockEnded || errors.Is(r.err, fencedstore.ErrUnknownOutcome):
		t.Errorf("got %v, and the lock has ended: %t; want a known outcome under a living lock", r.err, r.lockEnded)
	case r.err != nil && errors.Is(r.err, context.Canceled) != errors.Is(r.ctxErr, context.Canceled):
		t.Errorf("got %v from a context with the error %v", r.err, r.ctxErr)
	case w.isWritten(r.key) != (r.err == nil):
		t.Errorf("got %v, which is not true", r.err)
	}
}

func wantSpent(t *testing.T, r result) {
	t.Helper()
	if !errors.Is(r.err, fencedstore.ErrUnknownOutcome) || !r.lockEnded {
		t.Errorf("got %v, and the lock has ended: %t; want an unknown outcome that ends the lock", r.err, r.lockEnded)
	}
}
