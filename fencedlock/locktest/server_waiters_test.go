package locktest_test

import (
	"context"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
)

// holderWithLocalWaiter queues two waiters on one Locker, and lets the first acquire. It returns
// the Locker, the first waiter's lock, and a channel for the second waiter's lock.
func holderWithLocalWaiter(t *testing.T, s *locktest.Server) (*fencedlock.Locker, *fencedlock.Lock, <-chan *fencedlock.Lock) {
	t.Helper()
	first := acquire(t, s.Locker(t, nil), resource)
	contended, locks := make(chan struct{}, 2), make(chan *fencedlock.Lock, 2)
	l := s.Locker(t, &fencedlock.Options{Hooks: &fencedlock.Hooks{
		Contended: func(context.Context, *fencedlock.HeldError) { contended <- struct{}{} },
	}})
	for range 2 {
		go func() {
			k, _ := l.Acquire(t.Context(), resource, nil) // fails only when the test ends
			locks <- k
		}()
		receive(t, "the waiter finds the lock held", contended)
		awaitQueued(t, l)
	}
	if err := first.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	return l, <-locks, locks
}

func awaitQueued(t *testing.T, l *fencedlock.Locker) {
	t.Helper()
	eventually(t, "somebody waits", func() bool {
		status, err := l.Inspect(t.Context(), resource)
		return err == nil && status.Queued == 1
	})
}

func TestStealServesNoWaiterOfTheHoldersLocker(t *testing.T) {
	t.Parallel()
	s := locktest.Start(t)
	l, k, next := holderWithLocalWaiter(t, s)
	thief := s.Steal(t, resource)
	if lost, ok := errors.AsType[*fencedlock.LostError](k.Release(t.Context())); !ok || lost.Reason != fencedlock.Taken {
		t.Fatalf("release: got %v, want the lock to be taken", lost)
	}
	awaitQueued(t, l)
	if len(next) > 0 {
		t.Fatal("the waiter has the stolen lock")
	}
	s.Expire(resource)
	if f := (<-next).Fence(); f.ID <= thief.ID {
		t.Errorf("got %v after %v, want a higher one", f, thief)
	}
}

func TestLockThatIsGoneIsNotPassedOnInMemory(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*locktest.Server){
		"Expire": func(s *locktest.Server) { s.Expire(resource) },
		"Wipe":   (*locktest.Server).Wipe,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := locktest.Start(t)
			_, k, next := holderWithLocalWaiter(t, s)
			remove(s)
			if err := k.Release(t.Context()); !errors.Is(err, fencedlock.ErrLost) {
				t.Errorf("release: got %v, want ErrLost", err)
			}
			if err := (<-next).Renew(t.Context()); err != nil {
				t.Errorf("the waiter: got %v, want a lock that Redis has", err)
			}
		})
	}
}
