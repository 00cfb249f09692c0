package fencedlock

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

func working(d time.Duration) func(context.Context, []fencedstore.Fence) error {
	return func(context.Context, []fencedstore.Fence) error {
		pass(d)
		return nil
	}
}

func withLatency(d deployment, trip time.Duration) {
	d.each(func(m *backendtest.Memory) { m.Delay(func(*backendtest.Call) time.Duration { return trip }) })
}

func TestHeldAccountDelaysNoTransferBetweenOthers(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		accounts, rnd := numbered(20), rand.New(rand.NewPCG(1, 2))
		job := mustAcquire(t, d.locker(t, Options{}), accounts[15])
		time.AfterFunc(5*time.Second, func() { _ = job.Release(t.Context()) })
		lockers := []*Locker{d.locker(t, Options{}), d.locker(t, Options{})}
		var wg sync.WaitGroup
		for i := range 400 {
			pair := []string{accounts[rnd.IntN(20)], accounts[rnd.IntN(20)]}
			wg.Go(func() {
				start := time.Now()
				err := lockers[i%2].DoMany(t.Context(), pair, nil, working(15*time.Millisecond))
				if took := time.Since(start); err != nil || took > time.Second/2 && !slices.Contains(pair, accounts[15]) {
					t.Errorf("%v: got %v after %v, want no error, within 500ms unless the pair includes %q", pair, err, took, accounts[15])
				}
			})
			pass(10 * time.Millisecond)
		}
		wg.Wait()
	})
}

func TestSetOfBusyNamesIsServedWithinAFewTurnsOfEach(t *testing.T) {
	t.Parallel()
	for _, job := range []time.Duration{10 * time.Millisecond, 3 * time.Second} {
		t.Run(job.String(), func(t *testing.T) {
			t.Parallel()
			onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
				names := numbered(10)
				for _, name := range slices.Concat(names, names) {
					_, stop := loopJobs(t, d.locker(t, Options{}), name, job)
					defer stop()
					pass(job / 7)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 4*job*time.Duration(len(names)))
				defer cancel()
				if err := d.locker(t, Options{}).DoMany(ctx, names, nil, working(job)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// keepingSet starts DoMany, and returns once DoMany holds "a" and waits for "b". The results are
// the lock that blocks "b", and a channel for DoMany's error.
func keepingSet(t *testing.T, d deployment, opts Options, fn func(context.Context, []fencedstore.Fence) error) (b *Lock, result <-chan error) {
	t.Helper()
	other, l := d.locker(t, Options{}), d.locker(t, opts)
	done := make(chan error, 1)
	names := []string{"a", "b"}
	blocker := mustAcquire(t, other, names[(waitsBeforeKeeping+1)%2])
	go func() { done <- l.DoMany(t.Context(), names, nil, fn) }()
	for round := range waitsBeforeKeeping {
		pass(time.Millisecond)
		next, err := other.TryAcquire(t.Context(), names[(waitsBeforeKeeping+round)%2], nil)
		if err = errors.Join(err, blocker.Release(t.Context())); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		blocker = next
	}
	pass(time.Millisecond)
	if _, err := other.TryAcquire(t.Context(), "a", nil); !errors.Is(err, ErrHeld) {
		t.Fatalf("got %v, want the set to keep a", err)
	}
	return blocker, done
}

func TestSetGivesKeptNamesBackDuringALongWait(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		b, result := keepingSet(t, d, Options{}, working(0))
		pass(initialKeepTime)
		if err := d.locker(t, Options{}).TryDo(t.Context(), "a", nil, noWork); err != nil {
			t.Errorf("a, while the set waits for b: %v", err)
		}
		if err := errors.Join(b.Release(t.Context()), <-result); err != nil {
			t.Error(err)
		}
	})
}

func TestKeptNameThatIsLostIsTakenAgain(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		_, result := keepingSet(t, d, Options{}, working(DefaultTTL))
		d.each((*backendtest.Memory).Wipe)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

func TestMaxHoldOfAKeptNameCountsFromTheCompleteSet(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		b, result := keepingSet(t, d, Options{MaxHold: initialKeepTime / 4}, working(initialKeepTime/5))
		pass(initialKeepTime / 2)
		if err := errors.Join(b.Release(t.Context()), <-result); err != nil {
			t.Error(err)
		}
	})
}

func TestSetHoldsNothingWhileOneOfItsServersIsFrozen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, frozen := backendtest.NewHalfFrozen()
		l := testLocker(t, m, newSkewed(), nil)
		frozen.Store(true)
		result := make(chan error)
		go func() { result <- l.DoMany(t.Context(), []string{"a", "ice1", "ice2"}, nil, working(0)) }()
		m.Fault(func(ctx context.Context, c *backendtest.Call) error {
			if frozen.Load() && m.Router(c.Keys.Lock) == "frozen" {
				return backendtest.Hang(ctx)
			}
			return nil
		})
		pass(20 * time.Second)
		if err := l.TryDo(t.Context(), "a", nil, noWork); err != nil {
			t.Errorf("the name at the other server: %v", err)
		}
		frozen.Store(false)
		if err := <-result; err != nil {
			t.Error(err)
		}
	})
}

func TestFrozenRedisDelaysASetNoLongerThanOneLock(t *testing.T) {
	t.Parallel()
	type durations struct{ cancel, release time.Duration }
	measure := func(n int) (took durations) {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			l, names := testLocker(t, m, newSkewed(), nil), numbered(n)
			freeze := func() { m.Fault(func(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) }) }
			set, err := l.AcquireMany(t.Context(), names, nil)
			if err != nil {
				t.Fatal(err)
			}
			freeze()
			start := time.Now()
			if err := set.Release(t.Context()); !errors.Is(err, ErrUnavailable) || len(err.Error()) > 1000 {
				t.Errorf("Release of %d: got %v, want a short ErrUnavailable", n, err)
			}
			took.release = time.Since(start)
			m.Fault(nil)
			pass(5 * time.Second)

			mustAcquire(t, l, names[n-1])
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, freeze)
			time.AfterFunc(2*time.Second, cancel)
			start = time.Now()
			if _, err := l.AcquireMany(ctx, names, nil); !errors.Is(err, context.Canceled) {
				t.Errorf("AcquireMany of %d: got %v, want context.Canceled", n, err)
			}
			took.cancel = time.Since(start)
			m.Fault(nil)
		})
		return took
	}
	const jitter = 200 * time.Millisecond
	if one, many := measure(1), measure(300); many.cancel > one.cancel+jitter || many.release > one.release+jitter {
		t.Errorf("300 names took %+v, one took %+v", many, one)
	}
}

func TestThousandFreeNamesTakeFewRoundTrips(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		const trip = time.Millisecond
		d.each(func(m *backendtest.Memory) {
			m.BeforeBatch = func(context.Context, []*backendtest.Call) error { pass(trip); return nil }
		})
		start := time.Now()
		err := d.locker(t, Options{}).DoMany(t.Context(), numbered(1000), nil, working(0))
		synctest.Wait()
		if trips := time.Since(start) / trip; err != nil || trips < 2 || trips > 20 || d.live() != 0 {
			t.Errorf("%v after %d round trips, and %d locks are left", err, int(trips), d.live())
		}
	})
}

func TestRandomSetsExcludeEachOtherAndAllFinish(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		withLatency(d, 100*time.Microsecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		names := numbered(8)
		var inside [8]atomic.Int32
		lockers := []*Locker{d.locker(t, Options{}), d.locker(t, Options{}), d.locker(t, Options{})}
		var wg sync.WaitGroup
		for worker := range 9 {
			rnd := rand.New(rand.NewPCG(3, uint64(worker)))
			wg.Go(func() {
				for range 20 {
					indexes := rnd.Perm(len(names))[:1+rnd.IntN(len(names))]
					var set []string
					for _, i := range indexes {
						set = append(set, names[i])
					}
					err := lockers[worker%3].DoMany(ctx, set, nil, func(context.Context, []fencedstore.Fence) error {
						for _, i := range indexes {
							if inside[i].Add(1) != 1 {
								t.Errorf("%s has two holders", names[i])
							}
							defer inside[i].Add(-1)
						}
						pass(5 * time.Millisecond)
						return nil
					})
					if err != nil {
						t.Errorf("%v: %v", set, err)
					}
				}
			})
		}
		wg.Wait()
		pass(time.Second)
		if d.live() != 0 {
			t.Errorf("%d locks are left", d.live())
		}
	})
}

func TestSetDoesNotMistakeItsOwnSlowReleaseForAHolder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var contended []string
		l := testLocker(t, m, newSkewed(), &Options{Hooks: &Hooks{Contended: func(_ context.Context, e *HeldError) { contended = append(contended, e.Resource) }}})
		if _, err := testLocker(t, m, newSkewed(), nil).Acquire(t.Context(), "b", &AcquireOptions{MaxHold: time.Second}); err != nil {
			t.Fatal(err)
		}
		m.Delay(func(c *backendtest.Call) time.Duration {
			if c.Op == backendtest.Release && c.Keys == backendtest.Keys("a") {
				return 4 * time.Second
			}
			return 0
		})
		m.Router = func(key string) string { return key }
		if _, err := l.AcquireMany(t.Context(), []string{"a", "b"}, nil); err != nil || !slices.Equal(contended, []string{"b"}) {
			t.Errorf("got %v, with %v contended; want only b", err, contended)
		}
		m.Fault(nil)
	})
}

func TestSetGoesOnAtOnceAfterAnOutageLongerThanTheTTL(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var firstAnswer time.Time
		l := d.locker(t, Options{Hooks: &Hooks{Answered: func(_ context.Context, resource string) {
			if resource == "a" && firstAnswer.IsZero() {
				firstAnswer = time.Now()
			}
		}}})
		if err := l.Do(t.Context(), "r", nil, noWork); err != nil {
			t.Fatal(err)
		}
		d.fault(hang)
		time.AfterFunc(2*DefaultTTL, func() { d.fault(nil) })
		err := l.DoMany(t.Context(), []string{"a", "b"}, nil, noWorkOnSet)
		if idle := time.Since(firstAnswer); err != nil || idle > 0 {
			t.Errorf("got %v, %v after Redis had answered; want nil at once", err, idle)
		}
	})
}
