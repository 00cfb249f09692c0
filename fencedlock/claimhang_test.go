package fencedlock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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

func TestClaimThatHangsFreesTheLocks(t *testing.T) {
	t.Parallel()
	names := []string{"a", "r"}
	for name, call := range map[string]func(context.Context, *Locker, *deafStore) error{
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
	} {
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
