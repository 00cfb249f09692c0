package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/internal/testenv"
)

// NamedLocks is a service's own lock type that unlocks by name. docs/moving.md shows it.
type NamedLocks struct{ locks Locks }

var errNotLocked = errors.New("the context has no such lock")

type unlockKey struct{ name string }

func (n NamedLocks) Lock(ctx context.Context, name string) (context.Context, error) {
	ctx, unlock, err := n.locks.Lock(ctx, name)
	if err != nil {
		return ctx, err
	}
	return context.WithValue(ctx, unlockKey{name}, unlock), nil
}

func (NamedLocks) Unlock(ctx context.Context, name string) error {
	unlock, ok := ctx.Value(unlockKey{name}).(func() error)
	if !ok {
		return fmt.Errorf("unlock %s: %w", name, errNotLocked)
	}
	return unlock()
}

func newNamedLocks(t *testing.T, server *locktest.Server) NamedLocks {
	t.Helper()
	return NamedLocks{Locks{server.Locker(t, &fencedlock.Options{TTL: time.Hour})}}
}

func lockByName(ctx context.Context, t *testing.T, locks NamedLocks, name string) context.Context {
	t.Helper()
	ctx, err := locks.Lock(ctx, name)
	if err != nil {
		t.Fatal(err)
	}
	return ctx
}

func TestUnlockByNameReleasesBothNestedLocks(t *testing.T) {
	t.Parallel()
	server := locktest.Start(t)
	locks := newNamedLocks(t, server)
	ctx := lockByName(t.Context(), t, locks, "outer")
	ctx = lockByName(ctx, t, locks, "inner")

	for _, name := range []string{"inner", "outer"} {
		if !server.Held(name) {
			t.Errorf("%s is free before its Unlock", name)
		}
		if err := locks.Unlock(ctx, name); err != nil {
			t.Errorf("%s: got %v, want nil", name, err)
		}
		if server.Held(name) {
			t.Errorf("%s is still held after its Unlock", name)
		}
	}
}

func TestUnlockByNameRefusesANameThatTheContextLacks(t *testing.T) {
	t.Parallel()
	locks := newNamedLocks(t, locktest.Start(t))
	ctx := lockByName(t.Context(), t, locks, "order/7")

	if err := locks.Unlock(ctx, "order/8"); !errors.Is(err, errNotLocked) {
		t.Errorf("got %v, want %v", err, errNotLocked)
	}
}

// Code that moves from redsync expects Lock to give up eventually, and a forgotten lock to expire.
// The Locks helper from the docs must do both.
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
	wantLock("never unlocked", nil) // MaxHold frees the forgotten lock during this wait

	srv.Proxy.Cut()
	defer srv.Proxy.Heal()
	wantLock("in an outage", fencedlock.ErrUnavailable)
}
