package fencedlock_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

var (
	errTryAgain     = errors.New("try again")
	errInsufficient = errors.New("insufficient funds")
)

// withdrawOnce is the sample of "Has the function run?" in docs/errors.md.
func withdrawOnce(ctx context.Context, locker *fencedlock.Locker, withdraw func(context.Context) error) error {
	var began, finished bool
	err := locker.Do(ctx, "account/42", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		began = true
		err := withdraw(ctx)
		finished = err == nil
		return err
	})
	switch {
	case finished:
		return nil // withdraw has committed, so err concerns only the lock
	case errors.Is(err, errInsufficient):
		return err // your own refusal, before any write
	case began:
		return fmt.Errorf("the withdrawal may have been made: %w", err)
	default:
		return fmt.Errorf("%w: %w", errTryAgain, err) // your own sentinel: nothing has run
	}
}

func TestSamplesInviteARetryOnlyIfNothingHasRun(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		before    func(*testing.T, *locktest.Server)
		losesLock bool
		workErr   error
		wantErr   error
	}{
		"success":                           {},
		"the lock is lost after the commit": {losesLock: true},
		"an inner lock is busy": {
			workErr: &fencedlock.HeldError{Resource: "inner"}, wantErr: fencedlock.ErrHeld,
		},
		"the lock is busy": {before: occupyAccount, wantErr: errTryAgain},
		"Redis is down": {
			before: func(_ *testing.T, s *locktest.Server) { s.Close() }, wantErr: errTryAgain,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := locktest.Start(t)
			locker := server.Locker(t, &fencedlock.Options{MaxWait: time.Second / 2, MaxOutage: time.Second / 2})
			if c.before != nil {
				c.before(t, server)
			}
			withdraw := func(context.Context) error {
				if c.losesLock {
					server.Expire("account/42")
				}
				return c.workErr
			}
			err := withdrawOnce(t.Context(), locker, withdraw)
			if !errors.Is(err, c.wantErr) || errors.Is(err, errTryAgain) != errors.Is(c.wantErr, errTryAgain) {
				t.Errorf("got %v, want %v", err, c.wantErr)
			}
		})
	}
}

func TestSampleWithBothFlagsPassesARefusalOn(t *testing.T) {
	t.Parallel()
	locker := locktest.Start(t).Locker(t, nil)
	err := withdrawOnce(t.Context(), locker, func(context.Context) error { return errInsufficient })
	if !errors.Is(err, errInsufficient) || err.Error() != errInsufficient.Error() {
		t.Errorf("got %v, want only %v", err, errInsufficient)
	}
}

func occupyAccount(t *testing.T, server *locktest.Server) {
	t.Helper()
	server.Steal(t, "account/42")
}

func TestRateLimitSampleReturnsTheErrorsOfItsCall(t *testing.T) {
	t.Parallel()
	locker := locktest.Start(t).Locker(t, nil)
	for _, want := range []error{errors.New("the API is down"), &fencedlock.HeldError{Resource: "inner"}} {
		err := callTwiceAMinute(t.Context(), locker, func(context.Context) error { return want })
		if !errors.Is(err, want) {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}

func TestShipSampleSucceedsIfOnlyItsUnlockFails(t *testing.T) {
	t.Parallel()
	server, store := locktest.Start(t), memstore.New()
	locker := server.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	s := orderService{Locks{locker}, orderTable{store}}
	err := s.ship(t.Context(), 7, func() { server.Expire("order/7") })
	state, _ := store.Read(t.Context(), "7")
	if err != nil || string(state) != "shipped" {
		t.Errorf("got %v and the state %q, want nil and shipped", err, state)
	}
}

// NamedLocks is a service's own lock type that unlocks by name. docs/internals/rare-locks.md shows it.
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
	rdb := redis.NewClient(&redis.Options{Addr: srv.Addr()})
	l, err := fencedlock.New(rdb, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(l.Close(), rdb.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wantLock := func(name string, want error) {
		t.Helper()
		if _, _, err := (Locks{l}).Lock(ctx, name); !errors.Is(err, want) || ctx.Err() != nil {
			t.Fatalf("%s: got %v, want %v before the context ends", name, err, want)
		}
	}

	wantLock("never unlocked", nil)
	busy, err := l.Acquire(ctx, "busy", nil)
	if err != nil {
		t.Fatal(err)
	}
	wantLock("busy", fencedlock.ErrHeld)
	if err := busy.Release(ctx); err != nil {
		t.Fatal(err)
	}
	wantLock("never unlocked", nil) // MaxHold frees the forgotten lock during this wait

	srv.Proxy.Cut()
	defer srv.Proxy.Heal()
	wantLock("in an outage", fencedlock.ErrUnavailable)
}
