package fencedlock

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/lease"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
	"github.com/fenced-go/fenced/fencedstore"
)

func TestHeldResourceIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: ttl, Label: "host a"})
		k := mustAcquire(t, l, "r")
		start := time.Now()
		_, err := l.TryAcquire(t.Context(), "r", nil)
		var held *HeldError
		if !errors.As(err, &held) || !errors.Is(err, ErrHeld) || time.Since(start) != 0 {
			t.Fatalf("TryAcquire: %v after %v", err, time.Since(start))
		}
		if want := (HeldError{Resource: "r", Label: "host a", TTL: ttl, FenceID: k.Fence().ID}); *held != want {
			t.Errorf("got %+v, want %+v", *held, want)
		}
		if strings.Contains(err.Error(), k.Fence().Holder) {
			t.Error("the text gives the holder away")
		}
	})
}

func TestWaiterGetsTheLockAfterItsRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), &Options{TTL: 30 * time.Second})
		first := mustAcquire(t, l, "r")
		var wg sync.WaitGroup
		wg.Go(func() {
			second := mustAcquire(t, l, "r")
			if first.Err() == nil || second.Fence().ID <= first.Fence().ID {
				t.Errorf("fence %v while the first lock is %v", second.Fence(), first.Err())
			}
		})
		pass(10 * time.Second)
		if tries := m.Count(backendtest.Acquire); tries < 5 || tries > 12 {
			t.Errorf("%d tries in ten seconds, want a few at first and then one every two seconds", tries)
		}
		if err := first.Release(t.Context()); err != nil {
			t.Error(err)
		}
		start := time.Now()
		wg.Wait()
		if waited := time.Since(start); waited > waitqueue.MaxPoll+time.Millisecond {
			t.Errorf("the waiter needed %v, want one poll", waited)
		}
	})
}

func TestAbandonedLockIsFreeAfterItsTTL(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		dead := testLocker(t, m, newSkewed(), &Options{TTL: ttl})
		k := mustAcquire(t, dead, "r")
		crash(k)
		start := time.Now()
		next := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		if waited := time.Since(start); waited < ttl || waited > ttl+waitqueue.MaxPoll+time.Millisecond {
			t.Errorf("waited %v, want the TTL of %v and one poll at most", waited, ttl)
		}
		if next.Fence().ID <= k.Fence().ID {
			t.Errorf("fence %d after %d", next.Fence().ID, k.Fence().ID)
		}
	})
}

func TestEndOfTheWaitTellsWhoHeldAndWhy(t *testing.T) {
	t.Parallel()
	stop := errors.New("shutting down")
	for name, c := range map[string]struct {
		ctx  func(context.Context) (context.Context, context.CancelFunc)
		want []error
	}{
		"deadline": {
			func(ctx context.Context) (context.Context, context.CancelFunc) {
				return context.WithTimeout(ctx, 300*time.Millisecond)
			},
			[]error{ErrHeld, context.DeadlineExceeded},
		},
		"deadline with a cause": {
			func(ctx context.Context) (context.Context, context.CancelFunc) {
				return context.WithTimeoutCause(ctx, 300*time.Millisecond, stop)
			},
			[]error{ErrHeld, context.DeadlineExceeded, stop},
		},
		"cancelled": {
			func(ctx context.Context) (context.Context, context.CancelFunc) {
				ctx, cancel := context.WithCancelCause(ctx)
				time.AfterFunc(300*time.Millisecond, func() { cancel(stop) })
				return ctx, func() { cancel(nil) }
			},
			[]error{ErrHeld, context.Canceled, stop},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := testLocker(t, backendtest.NewMemory(), newSkewed(), nil)
				k := mustAcquire(t, l, "r")
				ctx, cancel := c.ctx(t.Context())
				defer cancel()
				start := time.Now()
				_, err := l.Acquire(ctx, "r", nil)
				if got := time.Since(start); got != 300*time.Millisecond {
					t.Errorf("waited %v", got)
				}
				for _, want := range c.want {
					if !errors.Is(err, want) {
						t.Errorf("%v does not match %v", err, want)
					}
				}
				var held *HeldError
				if !errors.As(err, &held) || held.FenceID != k.Fence().ID {
					t.Errorf("%v has no *HeldError of the holder", err)
				}
			})
		})
	}
}

// An interrupted backend or store returns only ctx.Err(). The error of Acquire must also match
// context.Cause(ctx).
func TestEndOfACallTellsWhy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		interrupted := func(ctx context.Context) error {
			<-ctx.Done()
			return ctx.Err()
		}
		store := &claims{claim: func(ctx context.Context, _ fencedstore.Fence) error { return interrupted(ctx) }}
		m, nodes := backendtest.NewMemory(), fakeQuorum(3)
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error {
			return &backend.TransientError{Err: interrupted(ctx)}
		})
		for _, f := range nodes {
			f.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) })
		}
		stop := errors.New("shutting down")
		for name, l := range map[string]*Locker{
			"Redis":  testLocker(t, m, newSkewed(), nil),
			"quorum": quorumLocker(t, nodes, newSkewed(), nil),
			"store":  testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Stores: []fencedstore.Claimer{store}}),
		} {
			ctx, cancel := context.WithTimeoutCause(t.Context(), 300*time.Millisecond, stop)
			if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, stop) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s, at the deadline: %v", name, err)
			}
			cancel()
			ctx, cancelled := context.WithCancelCause(t.Context())
			time.AfterFunc(300*time.Millisecond, func() { cancelled(stop) })
			if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, stop) || !errors.Is(err, context.Canceled) {
				t.Errorf("%s, cancelled: %v", name, err)
			}
		}
	})
}

func TestWaitDoesNotChangeTheLease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{TTL: 5 * time.Second})
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		k, err := l.Acquire(ctx, "r", nil)
		cancel()
		if err != nil || k.Remaining() != 5*time.Second-lease.Margin(5*time.Second) {
			t.Fatalf("%v, Remaining %v", err, k.Remaining())
		}
		pass(time.Minute)
		if k.Err() != nil {
			t.Errorf("the lock ended with the context of its Acquire: %v", k.Err())
		}
	})
}

func TestEndedContextSendsNothing(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), nil)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 {
		if _, err := l.Acquire(ctx, "r", nil); !errors.Is(err, context.Canceled) || errors.Is(err, ErrHeld) {
			t.Errorf("Acquire: %v", err)
		}
		if _, err := l.TryAcquire(ctx, "r", nil); !errors.Is(err, context.Canceled) {
			t.Errorf("TryAcquire: %v", err)
		}
	}
	if n := m.Count(backendtest.Acquire); n != 0 {
		t.Errorf("%d questions asked", n)
	}
}

func TestTinyWaitTriesOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.Fault(func(ctx context.Context, _ *backendtest.Call) error {
			const slow = 20 * time.Millisecond // longer than the deadlines below
			if end, ok := ctx.Deadline(); ok && time.Until(end) < slow {
				return backendtest.Hang(ctx)
			}
			pass(slow)
			return nil
		})
		l := testLocker(t, m, newSkewed(), nil)
		for i, wait := range []time.Duration{time.Nanosecond, time.Millisecond} {
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			k, err := l.Acquire(ctx, "r", nil)
			cancel()
			if err != nil || m.Count(backendtest.Acquire) != i+1 {
				t.Fatalf("a wait of %v: %v after %d tries", wait, err, m.Count(backendtest.Acquire))
			}
			if err := k.Release(ctx); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestLostAnswerOfAnAcquireIsAskedForAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		lose := 2
		m.After = func(_ context.Context, c *backendtest.Call) error {
			lose--
			if c.Op == backendtest.Acquire && lose >= 0 {
				return backend.NoReply(errors.New("connection reset"))
			}
			return nil
		}
		l := testLocker(t, m, newSkewed(), nil)
		k, err := l.TryAcquire(t.Context(), "r", nil)
		if err != nil || m.Count(backendtest.Acquire) != 3 || m.Live() != 1 {
			t.Fatalf("%v after %d tries, %d locks", err, m.Count(backendtest.Acquire), m.Live())
		}
		if err := k.Release(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestAcquireThatGivesUpGivesBack(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		down    backendtest.Op // the operation whose replies are lost
		unknown bool
	}{
		"released":     {backendtest.Acquire, false},
		"not released": {backendtest.Release, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := backendtest.NewMemory()
				m.After = func(ctx context.Context, asked *backendtest.Call) error {
					if asked.Op == c.down || asked.Op == backendtest.Acquire {
						return backendtest.Hang(ctx)
					}
					return nil
				}
				l := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				start := time.Now()
				_, err := l.Acquire(ctx, "r", nil)
				if waited := time.Since(start); waited > 200*time.Millisecond+cleanup.Grace {
					t.Errorf("returned after %v", waited)
				}
				if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrUnavailable) || errors.Is(err, ErrHeld) {
					t.Errorf("error %v", err)
				}
				if got := errors.Is(err, fencedstore.ErrUnknownOutcome); got != c.unknown {
					t.Errorf("unknown outcome %v, want %v: %v", got, c.unknown, err)
				}
				pass(closeTimeout)
				if m.Live() != 0 {
					t.Error("the resource stays locked")
				}
			})
		})
	}
}

func TestUnreachableRedisIsReportedSoon(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		asked := 0
		m.Fault(func(context.Context, *backendtest.Call) error { asked++; return backendtest.ErrDown })
		l := testLocker(t, m, newSkewed(), nil)
		start := time.Now()
		_, err := l.Acquire(t.Context(), "r", nil)
		var u *UnavailableError
		if !errors.As(err, &u) || !errors.Is(err, ErrUnavailable) || !errors.Is(err, backendtest.ErrDown.Err) || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Fatalf("error %v", err)
		}
		if asked != maxAttempts || time.Since(start) > 2*time.Second {
			t.Errorf("%d tries in %v", asked, time.Since(start))
		}
	})
}

// Connections fail instantly here, so the waiter retries many times. It must still keep waiting
// until MaxOutage has passed.
func TestWaiterOutlivesARestartOfRedis(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		down  time.Duration
		gives error
	}{{12 * time.Second, nil}, {time.Hour, ErrUnavailable}} {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			held := mustAcquire(t, testLocker(t, m, newSkewed(), &Options{TTL: time.Hour}), "r")
			got := make(chan error)
			go func() {
				_, err := testLocker(t, m, newSkewed(), &Options{MaxOutage: 15 * time.Second}).Acquire(t.Context(), "r", nil)
				got <- err
			}()
			pass(time.Second)
			m.Fault(func(context.Context, *backendtest.Call) error { return backendtest.ErrDown })
			pass(c.down)
			if c.gives == nil {
				m.Fault(nil)
				if err := held.Release(t.Context()); err != nil {
					t.Error(err)
				}
			}
			if err := <-got; !errors.Is(err, c.gives) {
				t.Errorf("down for %v: got %v, want %v", c.down, err, c.gives)
			}
		})
	}
}

func TestConfigurationErrorIsNotRetried(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	asked := 0
	m.Fault(func(context.Context, *backendtest.Call) error {
		asked++
		return &backend.ConfigError{Need: "something is needed", Err: errors.New("NOPERM")}
	})
	l := testLocker(t, m, newSkewed(), nil)
	_, err := l.Acquire(t.Context(), "r", nil)
	var c *ConfigError
	if !errors.As(err, &c) || errors.Is(err, ErrUnavailable) || c.Op != "acquire" || c.Resource != "r" || asked != 1 {
		t.Errorf("%v after %d tries", err, asked)
	}
}

func TestLeaseThatEndedOnItsWayIsNotReturned(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		m.After = func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire {
				pass(20 * time.Millisecond)
			}
			return nil
		}
		l := testLocker(t, m, newSkewed(), &Options{TTL: MinTTL})
		k, err := l.TryAcquire(t.Context(), "r", nil)
		if k != nil || !errors.Is(err, ErrLost) {
			t.Errorf("TryAcquire = %v, %v; want no lock and ErrLost", k, err)
		}
	})
}

func TestBadInputSendsNothing(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), &Options{TTL: time.Second, RenewEvery: 500 * time.Millisecond})
	long := strings.Repeat("x", 1000)
	for name, c := range map[string]struct {
		resource string
		opts     *AcquireOptions
	}{
		"empty resource":      {"", nil},
		"long resource":       {long, nil},
		"negative TTL":        {"r", &AcquireOptions{TTL: -time.Second}},
		"TTL of a nanosecond": {"r", &AcquireOptions{TTL: 1}},
		"TTL of 500 µs":       {"r", &AcquireOptions{TTL: 500 * time.Microsecond}},
		"TTL below the floor": {"r", &AcquireOptions{TTL: MinTTL - 1}},
		"TTL above the limit": {"r", &AcquireOptions{TTL: MaxTTL + time.Millisecond}},
		"TTL before renewal":  {"r", &AcquireOptions{TTL: 500 * time.Millisecond}},
		"negative MaxHold":    {"r", &AcquireOptions{MaxHold: -1}},
		"long label":          {"r", &AcquireOptions{Label: long}},
		"label with a break":  {"r", &AcquireOptions{Label: "a\nb"}},
		"label not UTF-8":     {"r", &AcquireOptions{Label: "\xff"}},
		"nil store":           {"r", &AcquireOptions{Stores: []fencedstore.Claimer{nil}}},
		"store that is nil":   {"r", &AcquireOptions{Stores: []fencedstore.Claimer{(*claims)(nil)}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			_, err := l.Acquire(t.Context(), c.resource, c.opts)
			var arg *ArgumentError
			if !errors.As(err, &arg) || !errors.Is(err, ErrInvalidArgument) || arg.Name == "" || len(err.Error()) > 200 {
				t.Errorf("Acquire: %v", err)
			}
			if _, err := l.TryAcquire(t.Context(), c.resource, c.opts); !errors.Is(err, ErrInvalidArgument) {
				t.Errorf("TryAcquire: %v", err)
			}
			err = l.Do(t.Context(), c.resource, c.opts, func(context.Context, fencedstore.Fence) error {
				t.Error("fn was called")
				return nil
			})
			if !errors.Is(err, ErrInvalidArgument) {
				t.Errorf("Do: %v", err)
			}
			if n := m.Count(backendtest.Acquire); n != 0 {
				t.Errorf("%d questions asked", n)
			}
		})
	}
}

func TestNilContextIsRefused(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), nil)
	var none context.Context
	k := mustAcquire(t, l, "held")
	_, err1 := l.Acquire(none, "r", nil)
	_, err2 := l.TryAcquire(none, "r", nil)
	err3 := l.Do(none, "r", nil, func(context.Context, fencedstore.Fence) error { return nil })
	for _, err := range []error{err1, err2, err3, k.Renew(none), k.Release(none)} {
		if !errors.Is(err, ErrInvalidArgument) {
			t.Errorf("error %v", err)
		}
	}
	if m.Count(backendtest.Acquire) != 1 || k.Err() != nil {
		t.Errorf("%d questions asked, lock %v", m.Count(backendtest.Acquire), k.Err())
	}
	if err := l.Do(t.Context(), "r", nil, nil); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("Do without a function: %v", err)
	}
}

func TestBadOptionsAreRefused(t *testing.T) {
	t.Parallel()
	for name, o := range map[string]Options{
		"Options.TTL":        {TTL: -1},
		"Options.TTL ":       {TTL: time.Millisecond},
		"Options.TTL  ":      {TTL: MaxTTL + time.Millisecond},
		"Options.RenewEvery": {RenewEvery: -1},
		// With RenewEvery equal to TTL, the lease would expire before it is renewed.
		"Options.RenewEvery ":    {TTL: time.Second, RenewEvery: time.Second},
		"Options.RenewEvery  ":   {RenewEvery: time.Microsecond},
		"Options.CounterTTL":     {CounterTTL: time.Second},
		"Options.MaxOutage":      {MaxOutage: -1},
		"Options.CommandTimeout": {CommandTimeout: 5},
		"Options.ConnectTimeout": {ConnectTimeout: time.Hour},
		"Options.MaxHold":        {MaxHold: -1},
		"Options.ClaimTimeout":   {ClaimTimeout: -1},
		"Options.Prefix":         {Prefix: "a{b"},
		"Options.Prefix ":        {Prefix: strings.Repeat("x", 129)},
		"Options.Label":          {Label: "\x00"},
		"Options.Stores[0]":      {Stores: []fencedstore.Claimer{nil}},
		"Options.Stores[1]":      {Stores: []fencedstore.Claimer{&claims{}, (*claims)(nil)}},
		"Options.Strict":         {Strict: Critical + 1},
	} {
		_, err := o.complete()
		var arg *ArgumentError
		if !errors.As(err, &arg) || arg.Name != strings.TrimSpace(name) {
			t.Errorf("%s: got %v, want an ArgumentError that names this option", name, err)
		}
	}
	if _, err := New(nil, nil); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("New without a client: %v", err)
	}
	o, err := (*Options)(nil).complete()
	if err != nil || o.TTL != DefaultTTL || o.Prefix != DefaultPrefix || o.Logger == nil || o.Hooks == nil {
		t.Errorf("defaults: %+v, %v", o, err)
	}
	o, err = (&Options{TTL: 10*time.Millisecond + 999*time.Microsecond}).complete()
	if err != nil || o.TTL != 10*time.Millisecond {
		t.Errorf("fraction of a millisecond: %v, %v", o.TTL, err)
	}
}

func TestHoldersAreFresh(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	seen := map[string]bool{}
	for range 2 { // two Lockers with the same identity: host, process and start
		l := testLocker(t, m, newSkewed(), &Options{Label: "host:1"})
		for range 100 {
			k := mustAcquire(t, l, "r")
			if h := k.Fence().Holder; seen[h] || len(h) != 32 {
				t.Fatalf("holder of %d bytes, seen before: %v", len(h), seen[h])
			}
			seen[k.Fence().Holder] = true
			if err := k.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestRefusedTryWhoseFirstQuestionComesLateLeavesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		holder := mustAcquire(t, testLocker(t, m, newSkewed(), nil), "r")
		l := testLocker(t, m, newSkewed(), &Options{TTL: time.Hour})
		var late *backendtest.Call
		m.Fault(func(_ context.Context, c *backendtest.Call) error {
			if c.Op == backendtest.Acquire && late == nil {
				late = new(*c)
				return backend.NoReply(errors.New("i/o timeout"))
			}
			return nil
		})
		if _, err := l.TryAcquire(t.Context(), "r", nil); !errors.Is(err, ErrHeld) {
			t.Fatalf("TryAcquire: %v", err)
		}
		if err := holder.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		m.Do(t.Context(), late)
		pass(10 * backend.RecheckAfter)
		if m.Live() != 0 {
			t.Errorf("nobody holds the resource, and it is locked for %v", m.Current().Until-time.Duration(time.Now().UnixNano()))
		}
	})
}
