package fencedlock_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The manual's helper must forgive what redsync forgives, on a Locker with default options.
func TestLockHelperGivesUpAndForgivesAMissingUnlock(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	srv := testenv.NewRedis(t)
	l := locker(t, client(t, srv.Addr()), nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wantLock := func(name string, want error) {
		t.Helper()
		if _, _, err := (Locks{l}).Lock(ctx, name); !errors.Is(err, want) || ctx.Err() != nil {
			t.Fatalf("%s: got %v, want %v before the context ends", name, err, want)
		}
	}

	wantLock("never unlocked", nil)
	busy := acquire(t, l, "busy")
	wantLock("busy", fencedlock.ErrHeld)
	if err := busy.Release(ctx); err != nil {
		t.Fatal(err)
	}
	wantLock("never unlocked", nil) // two waits outlast MaxHold

	srv.Proxy.Cut()
	defer srv.Proxy.Heal()
	wantLock("in an outage", fencedlock.ErrUnavailable)
}
