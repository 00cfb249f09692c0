package fencedlock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockerr"
	"github.com/fenced-go/fenced/internal/onetx"
)

// deafStore ignores its context, as lib/pq does on a silent connection. It takes a minute to claim "r".
type deafStore struct{ onetx.Base[int] }

func newDeafStore() *deafStore {
	s := new(deafStore)
	s.Base = onetx.NewBase[int](s)
	return s
}

func (*deafStore) Claim(_ context.Context, f fencedstore.Fence) error {
	if f.Resource == "r" {
		pass(time.Minute)
	}
	return nil
}

func (s *deafStore) Claimer() any { return s }

func (*deafStore) CanClaim() bool { return true }

func (*deafStore) Begin(context.Context) (onetx.Run[int], error) { return nil, errors.ErrUnsupported }

func (*deafStore) ClaimAndBegin(context.Context) onetx.Run[int] {
	pass(time.Minute)
	return nil
}

// hangingCalls returns Locker calls that hang in a deafStore's claim. Do acquires "r", and the
// other calls acquire the given names.
func hangingCalls(names []string) map[string]func(context.Context, *Locker, *deafStore) error {
	return map[string]func(context.Context, *Locker, *deafStore) error{
		"Do": func(ctx context.Context, l *Locker, _ *deafStore) error {
			return l.Do(ctx, "r", &AcquireOptions{KeepFor: time.Hour}, noWork)
		},
		"AcquireMany": func(ctx context.Context, l *Locker, _ *deafStore) error {
			_, err := l.AcquireMany(ctx, names, nil)
			return err
		},
		"DoTx": func(ctx context.Context, l *Locker, store *deafStore) error {
			return DoTx(ctx, l, store, names, nil, func(context.Context, int) error { return nil })
		},
	}
}

func TestClaimThatHangsFreesTheLocks(t *testing.T) {
	t.Parallel()
	names := []string{"a", "r"}
	for name, call := range hangingCalls(names) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				var log warningLog
				store := newDeafStore()
				l := d.locker(t, Options{ClaimTimeout: 2 * time.Second, Stores: []fencedstore.Claimer{store}, Logger: log.logger()})
				stuck := make(chan error)
				go func() { stuck <- call(t.Context(), l, store) }()
				pass(time.Second)
				successor, err := d.locker(t, Options{}).AcquireMany(expiringIn(t, 2100*time.Millisecond), names, nil)
				if err != nil {
					t.Errorf("another process: %v", err)
				}
				synctest.Wait()
				if n := log.count("ClaimTimeout"); n != 1 {
					t.Errorf("%d warnings, want 1", n)
				}
				err = <-stuck
				late := errors.Is(err, lockerr.ErrLateClaim) && errors.Is(err, context.DeadlineExceeded)
				if !late || !strings.Contains(err.Error(), "deafStore") {
					t.Errorf("the stuck call returned %v", err)
				}
				if err := successor.Release(t.Context()); err != nil {
					t.Errorf("the successor's locks: %v", err)
				}
			})
		})
	}
}

func TestClaimThatOutlastsItsContextFreesTheLocks(t *testing.T) {
	t.Parallel()
	names := []string{"a", "r"}
	for name, call := range hangingCalls(names) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				store := newDeafStore()
				l := d.locker(t, Options{ClaimTimeout: time.Hour, Stores: []fencedstore.Claimer{store}})
				for want, cancelAfter := range map[error]time.Duration{context.Canceled: time.Second / 2, context.DeadlineExceeded: time.Minute} {
					ctx, cancel := context.WithTimeout(t.Context(), time.Second)
					time.AfterFunc(cancelAfter, cancel)
					stuck := make(chan error)
					go func() { stuck <- call(ctx, l, store) }()
					pass(2100 * time.Millisecond)
					if err := d.locker(t, Options{}).TryDoMany(t.Context(), names, nil, noWorkOnSet); err != nil {
						t.Errorf("another process: %v", err)
					}
					if err := <-stuck; !errors.Is(err, want) || errors.Is(err, lockerr.ErrLateClaim) {
						t.Errorf("the stuck call returned %v, want %v", err, want)
					}
				}
			})
		})
	}
}

func TestFailedClaimOfASetFreesTheLockWhoseClaimHangs(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		down := errors.New("down")
		store := &claims{claim: func(ctx context.Context, f fencedstore.Fence) error {
			pass(time.Second)
			if f.Resource == "a" {
				return down
			}
			return newDeafStore().Claim(ctx, f)
		}}
		time.AfterFunc(3*time.Second, func() {
			if n := d.live(); n != 0 {
				t.Errorf("%d locks are left", n)
			}
		})
		err := d.locker(t, Options{Stores: []fencedstore.Claimer{store}}).DoMany(t.Context(), []string{"a", "r"}, nil, noWorkOnSet)
		if !errors.Is(err, down) {
			t.Errorf("got %v, want the store's error", err)
		}
	})
}

func TestCancelledDeliveryKeepsItsTicketThroughASlowClaim(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		l := d.locker(t, Options{})
		var sent Ticket
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			return HandOver(ctx, DefaultTTL, func(_ context.Context, ticket Ticket) error {
				sent = ticket
				return nil
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		slow := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			pass(5 * time.Second)
			return ctx.Err()
		}}
		err = l.DoTicket(expiringIn(t, time.Second), sent, &AcquireOptions{Stores: []fencedstore.Claimer{slow}}, noWorkOnSet)
		if !errors.Is(err, context.DeadlineExceeded) || d.live() != 1 {
			t.Errorf("got %v with %d locks, want the ticket's lock", err, d.live())
		}
	})
}

func TestLateRefusalOfAClaimDoesNotBlameRedis(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		d.fault(func(ctx context.Context, _ *backendtest.Call) error {
			if ctx.Err() != nil { // as go-redis does
				return &backend.TransientError{Err: ctx.Err()}
			}
			return nil
		})
		overtaken := &claims{claim: func(_ context.Context, f fencedstore.Fence) error {
			pass(2 * DefaultClaimTimeout)
			d.each((*backendtest.Memory).ResetCounts)
			return &fencedstore.StaleError{Fence: f, Newest: f.ID + 1}
		}}
		l := d.locker(t, Options{Stores: []fencedstore.Claimer{overtaken}})
		for _, names := range [][]string{{"r"}, {"a", "b"}} {
			err := l.DoMany(t.Context(), names, nil, noWorkOnSet)
			if !errors.Is(err, lockerr.ErrLateClaim) || errors.Is(err, ErrUnavailable) || errors.Is(err, context.Canceled) {
				t.Errorf("%v: got %v, want only the late claim", names, err)
			}
			if n := proposals(d, backendtest.Acquire) + proposals(d, backendtest.Propose); n != 0 {
				t.Errorf("%v: got %d requests for a released lock, want none", names, n)
			}
		}
	})
}
