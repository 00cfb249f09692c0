package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedstore"
)

// claims is a fake store that records the fences claimed.
type claims struct {
	mu    sync.Mutex
	mark  int64
	owner string
	seen  []int64
	claim func(ctx context.Context, f fencedstore.Fence) error // if set, replaces the default logic
}

func (s *claims) Claim(ctx context.Context, f fencedstore.Fence) error {
	s.mu.Lock()
	s.seen = append(s.seen, f.ID)
	s.mu.Unlock()
	if s.claim != nil {
		return s.claim(ctx, f)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case f.ID < s.mark:
		return &fencedstore.StaleError{Fence: f, Newest: s.mark}
	case f.ID == s.mark && f.Holder != s.owner:
		return &fencedstore.FenceReusedError{Fence: f}
	}
	s.mark, s.owner = f.ID, f.Holder
	return nil
}

func (s *claims) claimed() []int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.seen)
}

func TestEveryStoreHasClaimedWhenAcquireReturns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow := func(context.Context, fencedstore.Fence) error { pass(time.Second); return nil }
		a, b, c := &claims{claim: slow}, &claims{claim: slow}, &claims{claim: slow}
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Stores: []fencedstore.Claimer{a, b, c}})
		start := time.Now()
		k := mustAcquire(t, l, "r")
		for _, s := range []*claims{a, b, c} {
			if got := s.claimed(); !slices.Equal(got, []int64{k.Fence().ID}) {
				t.Errorf("claimed %v, want %d", got, k.Fence().ID)
			}
		}
		if waited := time.Since(start); waited != time.Second {
			t.Errorf("three claims of a second took %v, want them in parallel", waited)
		}
		k2, err := l.Acquire(t.Context(), "other", &AcquireOptions{Stores: []fencedstore.Claimer{}})
		if err != nil || len(a.claimed()) != 1 {
			t.Errorf("an empty list of stores: %v, %v", k2, err)
		}
	})
}

func TestStoreThatKnowsANewerFenceHealsTheLock(t *testing.T) {
	t.Parallel()
	for name, mark := range map[string]func(now int64) (int64, string){
		"stale":  func(now int64) (int64, string) { return now + 1_000_000, "older" },
		"reused": func(now int64) (int64, string) { return now + 1, "another" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				ahead, behind, between := &claims{}, &claims{}, &claims{}
				ahead.mark, ahead.owner = mark(time.Now().UnixMicro())
				between.mark, between.owner = ahead.mark-1, "older"
				l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{behind, ahead, between}})
				before := ahead.mark
				k := mustAcquire(t, l, "r")
				if k.Fence().ID != before+1 || ahead.mark != k.Fence().ID || behind.mark != k.Fence().ID {
					t.Errorf("fence %d above the mark %d; stores at %d and %d", k.Fence().ID, before, ahead.mark, behind.mark)
				}
				if m.Count(backendtest.Acquire) != 2 || len(behind.claimed()) != 2 {
					t.Errorf("%d questions, %d claims", m.Count(backendtest.Acquire), len(behind.claimed()))
				}
				pass(10 * ttl)
				if k.Err() != nil {
					t.Errorf("the healed lock was not renewed: %v", k.Err())
				}
				if err := k.Release(t.Context()); err != nil || m.Live() != 0 {
					t.Errorf("Release: %v, %d locks left", err, m.Live())
				}
			})
		})
	}
}

func TestFailedClaimReleases(t *testing.T) {
	t.Parallel()
	broken := errors.New("disk full")
	unknown := &fencedstore.UnknownOutcomeError{Op: "claim"}
	climbing := int64(0)
	for name, c := range map[string]struct {
		claim  func(context.Context, fencedstore.Fence) error
		want   error
		claims int
	}{
		"other error":     {func(context.Context, fencedstore.Fence) error { return broken }, broken, 1},
		"unknown outcome": {func(context.Context, fencedstore.Fence) error { return unknown }, fencedstore.ErrUnknownOutcome, maxClaimAttempts},
		"always stale": {func(_ context.Context, f fencedstore.Fence) error {
			climbing = f.ID + 10
			return &fencedstore.StaleError{Fence: f, Newest: climbing}
		}, fencedstore.ErrStale, maxFenceReplacements + 1},
		"poisoned mark": {func(_ context.Context, f fencedstore.Fence) error {
			return &fencedstore.StaleError{Fence: f, Newest: 1<<63 - 1}
		}, ErrConfig, 1},
		"mark at the bound": {func(_ context.Context, f fencedstore.Fence) error {
			return &fencedstore.StaleError{Fence: f, Newest: 1<<62 - 1}
		}, ErrConfig, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				s := &claims{claim: c.claim}
				l := testLocker(t, m, newSkewed(), nil)
				k, err := l.Acquire(t.Context(), "r", &AcquireOptions{Stores: []fencedstore.Claimer{&claims{}, s}})
				if k != nil || !errors.Is(err, c.want) {
					t.Fatalf("got %v, %v, want %v", k, err, c.want)
				}
				if !errors.Is(c.want, ErrConfig) && !strings.Contains(err.Error(), "store 1 (*fencedlock.claims)") {
					t.Errorf("the error does not tell which store: %v", err)
				}
				if len(s.claimed()) != c.claims || m.Live() != 0 {
					t.Errorf("%d claims, want %d; %d locks left", len(s.claimed()), c.claims, m.Live())
				}
			})
		})
	}
}

func TestClaimOfUnknownOutcomeIsRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		s := &claims{claim: func(context.Context, fencedstore.Fence) error {
			tries++
			if tries < maxClaimAttempts {
				return &fencedstore.UnknownOutcomeError{Op: "claim"}
			}
			return nil
		}}
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Stores: []fencedstore.Claimer{s}})
		k := mustAcquire(t, l, "r")
		for _, id := range s.claimed() {
			if id != k.Fence().ID {
				t.Errorf("claimed %d, want %d each time", id, k.Fence().ID)
			}
		}
	})
}

func TestLeaseIsRenewedWhileTheStoresClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		s := &claims{claim: func(context.Context, fencedstore.Fence) error { pass(10 * ttl); return nil }}
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{s}})
		k := mustAcquire(t, l, "r")
		if k.Err() != nil || m.Count(backendtest.Renew) < 20 {
			t.Errorf("%v after %d renewals", k.Err(), m.Count(backendtest.Renew))
		}
	})
}

func TestLeaseThatEndsWhileTheStoresClaimIsNotReturned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var cause error
		s := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			m.Steal("r")
			<-ctx.Done()
			cause = context.Cause(ctx)
			return nil // too late, but the store said yes
		}}
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{s}})
		k, err := l.Acquire(t.Context(), "r", nil)
		if k != nil || lostReason(t, err) != Taken || lostReason(t, cause) != Taken {
			t.Errorf("Acquire = %v, %v, and the store's context ended with %v; want no lock, and the reason Taken in both errors", k, err, cause)
		}
		if m.Live() != 1 {
			t.Error("the successor's lock is gone")
		}
	})
}

func TestEndOfTheContextEndsTheClaims(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		s := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			<-ctx.Done()
			return ctx.Err()
		}}
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{s}})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, context.DeadlineExceeded) || m.Live() != 0 {
			t.Errorf("%v, %d locks left", err, m.Live())
		}
	})
}

func TestRenewalOfTheReplacedFenceDoesNotEndTheLock(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var stuck sync.Once
		var late atomic.Bool
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Renew {
				stuck.Do(func() {
					pass(ttl / 8)
					late.Store(true)
				})
			}
			return nil
		})
		first := true
		s := &claims{claim: func(_ context.Context, f fencedstore.Fence) error {
			if !first {
				return nil
			}
			first = false
			pass(ttl/3 + ttl/16) // the first renewal is on its way
			return &fencedstore.StaleError{Fence: f, Newest: f.ID + 10}
		}}
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{s}})
		k := mustAcquire(t, l, "r")
		if late.Load() || m.Count(backendtest.Acquire) != 2 {
			t.Fatal("the fence was not replaced while a renewal was on its way; the test shows nothing")
		}
		pass(5 * ttl)
		if k.Err() != nil || !late.Load() {
			t.Errorf("lock %v, late renewal arrived: %v", k.Err(), late.Load())
		}
	})
}

func TestFenceIsNotRenewedWhileItIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		asked := 0
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op != backendtest.Acquire {
				return nil
			}
			asked++
			if asked == 2 {
				pass(ttl * 3 / 4) // Redis has granted the lock; delay the reply
			}
			return nil
		}
		s := &claims{}
		s.mark, s.owner = time.Now().Add(time.Hour).UnixMicro(), "older"
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{s}})
		k := mustAcquire(t, l, "r")
		// The delayed reply used up most of the lease, so Acquire must have renewed it once.
		if left := k.Remaining(); left != ttl-lease.Margin(ttl) || m.Count(backendtest.Renew) != 1 {
			t.Errorf("Remaining %v", left)
		}
		pass(5 * ttl)
		if k.Err() != nil {
			t.Errorf("lock %v", k.Err())
		}
	})
}

// The lock is lost during a claim, so the store may return just context.Canceled. The caller has
// cancelled nothing, and must get a lost-lock error instead.
func TestLeaseThatEndsDuringAClaimIsALoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		refused := errors.New("the store has a reason of its own")
		for _, own := range []error{nil, refused} {
			store := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
				m.Steal("r")
				<-ctx.Done()
				return cmp.Or(own, ctx.Err())
			}}
			l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{store}})
			_, err := l.Acquire(t.Context(), "r", nil)
			if lostReason(t, err) != Taken || errors.Is(err, context.Canceled) || own != nil && !errors.Is(err, own) {
				t.Errorf("got %v, want a loss with the reason Taken that matches the store's error (%v) if any, and not context.Canceled", err, own)
			}
			m.Wipe()
		}
	})
}

// ForceRelease briefly takes the lock itself, to give the stores a new fence. If it loses the lock
// meanwhile, it must return ErrLost.
func TestForcedReleaseThatLosesItsOwnLockSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		slow := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error {
			m.Steal("r")
			<-ctx.Done()
			return ctx.Err()
		}}
		victim := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{slow}})
		err := l.ForceRelease(t.Context(), "r", victim.Fence().ID)
		if !errors.Is(err, ErrLost) || errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want ErrLost and not context.Canceled", err)
		}
	})
}

func TestRenewalMayMeetTheNewFenceBeforeItsHolderDoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var stuck sync.Once
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Renew {
				stuck.Do(func() { pass(ttl / 8) })
			}
			return nil
		})
		asked := 0
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire {
				asked++
				if asked == 2 {
					pass(ttl / 8) // Redis has granted the lock; delay the reply
				}
			}
			return nil
		}
		first := true
		s := &claims{claim: func(_ context.Context, f fencedstore.Fence) error {
			if !first {
				return nil
			}
			first = false
			pass(ttl/3 + ttl/16) // the first renewal is on its way
			return &fencedstore.StaleError{Fence: f, Newest: f.ID + 10}
		}}
		l := testLocker(t, m, newSkewed(), &Options{TTL: ttl, Stores: []fencedstore.Claimer{s}})
		if _, err := l.Acquire(t.Context(), "r", nil); err != nil {
			t.Errorf("nobody else wants it: %v", err)
		}
	})
}

func TestForcedReleaseWithAStoreThatPanicsLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		k := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		store := &claims{claim: func(context.Context, fencedstore.Fence) error { panic("nil pool") }}
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{store}})
		func() {
			defer func() { _ = recover() }()
			_ = l.ForceRelease(t.Context(), "r", k.Fence().ID)
		}()
		pass(time.Hour)
		if m.Live() != 0 {
			t.Error("locked for an hour by nobody")
		}
	})
}

func TestForcedReleaseWhoseAnswerIsLostIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		store := &claims{}
		victim := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{store}})
		k := mustAcquire(t, victim, "r")
		l := testLocker(t, m, newSkewed(), &Options{TTL: time.Second, Stores: []fencedstore.Claimer{store}})
		var once sync.Once
		m.After = func(ctx context.Context, c *backendtest.Call) error {
			var err error
			if c.Op == backendtest.Force {
				once.Do(func() { err = backendtest.Hang(ctx) })
			}
			return err
		}
		if err := l.ForceRelease(t.Context(), "r", k.Fence().ID); err != nil {
			t.Error(err)
		}
		if store.mark <= k.Fence().ID {
			t.Error("the store still accepts the old holder")
		}
	})
}
