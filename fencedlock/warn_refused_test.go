package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
)

// markStore is a fake store for one resource. Tests change its stored fence (the field mark), as an
// operator might.
type markStore struct {
	mu     sync.Mutex
	mark   fencedstore.Fence // without a holder, only higher IDs are accepted
	claims int
	writes atomic.Int64 // accepted
}

func (s *markStore) Claim(_ context.Context, f fencedstore.Fence) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.claims++
	if f.ID > s.mark.ID {
		s.mark = f
	}
	return s.compare(f)
}

func (s *markStore) compare(f fencedstore.Fence) error {
	switch {
	case f == s.mark:
		return nil
	case f.ID > s.mark.ID:
		return &fencedstore.NotClaimedError{Fence: f, Newest: s.mark.ID}
	case f.ID == s.mark.ID && s.mark.Holder != "":
		return &fencedstore.FenceReusedError{Fence: f}
	}
	return &fencedstore.StaleError{Fence: f, Newest: s.mark.ID}
}

// write simulates a write with fence f.
func (s *markStore) write(f fencedstore.Fence) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.compare(f)
	if err == nil {
		s.writes.Add(1)
	}
	// Omit the lock's context, so that Elect must identify the lock from the error alone.
	return fencedstore.ReportWrite(context.Background(), err)
}

func (s *markStore) apply(change markChange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.mark)
}

// keepWriting is a holder that ignores its errors.
func (s *markStore) keepWriting(ctx context.Context, f fencedstore.Fence) error {
	for ctx.Err() == nil {
		_ = s.write(f)
		pass(10 * time.Millisecond)
	}
	return context.Cause(ctx)
}

type markChange func(mark *fencedstore.Fence)

func raiseMark(mark *fencedstore.Fence) { mark.ID += time.Hour.Microseconds() }

// onEachRefusal runs test in a synctest bubble, once for each change that makes a store refuse the
// holder.
func onEachRefusal(t *testing.T, test func(t *testing.T, change markChange)) {
	t.Helper()
	for name, change := range map[string]markChange{
		"raise":   raiseMark,
		"forget":  func(mark *fencedstore.Fence) { mark.Holder = "" },
		"restore": func(mark *fencedstore.Fence) { mark.ID-- },
		"wipe":    func(mark *fencedstore.Fence) { *mark = fencedstore.Fence{} },
		"reuse":   func(mark *fencedstore.Fence) { mark.Holder = "other" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, change) })
		})
	}
}

func lockerOn(t *testing.T, stores ...fencedstore.Claimer) *Locker {
	t.Helper()
	return testLocker(t, backendtest.NewMemory(), newSkewed(), &Options{Stores: stores})
}

// campaign runs Elect until the test ends, and counts the terms.
func campaign(t *testing.T, l *Locker, lead func(context.Context, fencedstore.Fence) error) *atomic.Int64 {
	t.Helper()
	terms := new(atomic.Int64)
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		err := l.Elect(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			terms.Add(1)
			return lead(ctx, f)
		})
		if !errors.Is(err, context.Canceled) {
			t.Errorf("Elect returned %v", err)
		}
	})
	return terms
}

func TestRefusedLeaderIsReplacedWithinATTL(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		for _, d := range []deployment{fakeQuorum(1), fakeQuorum(3)} {
			store := new(markStore)
			losses := make(chan *LostError, 100)
			hooks := &Hooks{Lost: func(_ context.Context, err *LostError) { losses <- err }}
			for range 3 {
				l := d.locker(t, Options{Stores: []fencedstore.Claimer{new(markStore), store}, Hooks: hooks})
				campaign(t, l, store.keepWriting)
			}
			pass(time.Second)
			store.apply(change)
			before := store.writes.Load()
			pass(DefaultTTL)
			if store.writes.Load() == before || len(losses) != 1 {
				t.Fatalf("%d nodes: %d writes after %d losses", len(d), store.writes.Load()-before, len(losses))
			}
			if lost := <-losses; lost.Reason != Forced {
				t.Errorf("got %v, want the reason Forced", lost)
			}
		}
	})
}

func TestLeaderKeepsItsTermWhileItsStoresAcceptIt(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		var log warningLog
		own := new(markStore)
		var renewals atomic.Int64
		hooks := &Hooks{Renewed: func(context.Context, fencedstore.Fence, time.Duration) { renewals.Add(1) }}
		l := deployment(fakeQuorum(1)).locker(t, Options{Stores: []fencedstore.Claimer{own}, Logger: log.logger(), Hooks: hooks})
		terms := campaign(t, l, func(ctx context.Context, f fencedstore.Fence) error {
			unlisted := &markStore{mark: f}
			unlisted.apply(change)
			for ctx.Err() == nil {
				_ = unlisted.write(f)
				if err := own.write(f); err != nil {
					t.Error(err)
				}
				pass(time.Second)
			}
			return ctx.Err()
		})
		pass(3 * DefaultTTL)
		if n := renewals.Load(); n < 9 {
			t.Errorf("the hook saw %d renewals in three TTLs", n)
		}
		if terms.Load() != 1 || log.count("WARN") != 1 {
			t.Errorf("%d terms and %d warnings, want one of each", terms.Load(), log.count("WARN"))
		}
	})
}

// A leader takes a second lock, and a write under that lock is refused. The leader must stay in
// office until its own fence is stale too.
func TestRefusalUnderANestedLockEndsOnlyARefusedTerm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		outer, inner := new(markStore), new(markStore)
		l := lockerOn(t, outer)
		terms := campaign(t, l, func(ctx context.Context, _ fencedstore.Fence) error {
			return l.Do(ctx, "inner", &AcquireOptions{Stores: []fencedstore.Claimer{inner}}, func(ctx context.Context, f fencedstore.Fence) error {
				for ctx.Err() == nil {
					_ = fencedstore.ReportWrite(ctx, inner.write(f))
					pass(time.Second)
				}
				return ctx.Err()
			})
		})
		pass(time.Second)
		for i, store := range []*markStore{inner, outer} {
			store.apply(raiseMark)
			pass(DefaultTTL)
			if got := terms.Load(); got != int64(i+1) {
				t.Errorf("%d terms after %d raised marks", got, i+1)
			}
		}
	})
}

// A leader takes a second lock, and writes under that lock are refused. The store ignores the
// election lock, so the leader must stay in office.
func TestLeaderThatAClaimerIgnoresKeepsItsTerm(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		inner := new(markStore)
		var overtaken atomic.Int64
		l := lockerOn(t, routeOnly("inner", inner))
		terms := campaign(t, l, func(ctx context.Context, _ fencedstore.Fence) error {
			for ctx.Err() == nil {
				_ = l.Do(ctx, "inner", nil, func(ctx context.Context, f fencedstore.Fence) error {
					inner.apply(change)
					overtaken.Add(1)
					return fencedstore.ReportWrite(ctx, inner.write(f))
				})
				pass(time.Second)
			}
			return ctx.Err()
		})
		pass(2 * DefaultTTL)
		if terms.Load() != 1 || overtaken.Load() < 10 {
			t.Errorf("%d terms for %d inner locks, want one term", terms.Load(), overtaken.Load())
		}
	})
}

func routeOnly(resource string, store fencedstore.Claimer) fencedstore.Claimer {
	return &claims{claim: func(ctx context.Context, f fencedstore.Fence) error {
		if f.Resource != resource {
			return nil
		}
		return store.Claim(ctx, f)
	}}
}

func TestFencerThatAClaimerIgnoresRepeatsNothing(t *testing.T) {
	t.Parallel()
	unlisted := new(markStore)
	fencer, err := leader.New("r", []fencedstore.Claimer{routeOnly("other", unlisted)}, nil)
	if err != nil {
		t.Fatal(err)
	}
	runs := 0
	err = fencer.Do(t.Context(), func(context.Context) (bool, error) { return true, nil }, func(_ context.Context, f fencedstore.Fence) error {
		runs++
		return unlisted.write(f)
	})
	if !errors.Is(err, fencedstore.ErrNotClaimed) || runs != 1 {
		t.Errorf("got %v after %d runs, want ErrNotClaimed after one", err, runs)
	}
}

func TestLeadersOnTwoRedisServersAreToldWhyTheyDeposeEachOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := new(markStore)
		var logs [2]warningLog
		for i := range logs {
			l := deployment(fakeQuorum(1)).locker(t, Options{Stores: []fencedstore.Claimer{store}, Logger: logs[i].logger()})
			campaign(t, l, store.keepWriting)
			pass(time.Second)
		}
		pass(DefaultTTL)
		synctest.Wait()
		for i := range logs {
			warnings := logs[i].count("WARN")
			if got := logs[i].count("another Redis or prefix"); got == 0 || got != warnings {
				t.Errorf("%d of %d warnings name the cause", got, warnings)
			}
		}
	})
}

// One Claimer wraps two stores, and only one of them refuses the leader. Elect must still end that
// term and start a new one.
func TestLeaderIsReplacedIfOneStoreOfAServiceRefusesIt(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		intact, changed := new(markStore), new(markStore)
		service := &claims{claim: func(ctx context.Context, f fencedstore.Fence) error {
			answers := []error{changed.Claim(ctx, f), intact.Claim(ctx, f)}
			return slices.MaxFunc(answers, func(a, b error) int { return cmp.Compare(markOf(a), markOf(b)) })
		}}
		terms := campaign(t, lockerOn(t, service), changed.keepWriting)
		pass(time.Second)
		changed.apply(change)
		pass(DefaultTTL)
		if terms.Load() != 2 {
			t.Errorf("%d terms, want 2", terms.Load())
		}
	})
}

func TestRefusalOfAnotherFenceCostsALeaderNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := new(markStore)
		err := lockerOn(t, store).Elect(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			_ = store.write(fencedstore.Fence{Resource: "other", ID: f.ID, Holder: f.Holder})
			_ = store.write(fencedstore.Fence{Resource: "r", ID: f.ID - 1, Holder: f.Holder})
			pass(DefaultTTL)
			return context.Cause(ctx)
		})
		if err != nil || store.claims != 1 {
			t.Errorf("got %v after %d claims, want no error after 1", err, store.claims)
		}
	})
}

func TestLeaderThatReturnsItsRefusalResigns(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		for _, c := range []struct {
			cleanUp time.Duration
			format  string
		}{{0, "job: %w"}, {time.Second, "job: %v"}, {2 * DefaultTTL, "job: %w"}} {
			store := new(markStore)
			var want error
			got := lockerOn(t, store).Elect(t.Context(), "r", nil, func(_ context.Context, f fencedstore.Fence) error {
				if want != nil {
					return errors.New("a second term")
				}
				store.apply(change)
				want = fmt.Errorf(c.format, store.write(f))
				pass(c.cleanUp)
				return want
			})
			if !errors.Is(got, want) || errors.Is(got, ErrLost) {
				t.Errorf("%+v: got %v, want %v", c, got, want)
			}
		}
	})
}

// A leader loses its lock, and then returns the error of a refused write. Elect must campaign again
// instead of returning that error.
func TestReplacedLeaderThatReturnsItsRefusalCampaignsAgain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		store := new(markStore)
		l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{store}})
		var cause error
		terms := 0
		err := l.Elect(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			terms++
			if terms > 1 {
				return nil
			}
			m.Steal("r")
			store.apply(raiseMark)
			refused := store.write(f)
			<-ctx.Done()
			cause = context.Cause(ctx)
			m.Wipe()
			return refused
		})
		if lost, ok := errors.AsType[*LostError](cause); err != nil || !ok || lost.Reason != Taken {
			t.Errorf("got %v, after a term that ended with %v; want no error, after a loss with the reason Taken", err, cause)
		}
	})
}

func TestOneRefusalEndsATermAfterTheStoreHasFailed(t *testing.T) {
	t.Parallel()
	for name, delay := range map[string]time.Duration{"with an error": 0, "by hanging": 10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				store := new(markStore)
				var calls atomic.Int64
				flaky := &claims{claim: func(ctx context.Context, f fencedstore.Fence) error {
					if calls.Add(1) == 2 {
						pass(delay)
						return errors.New("down")
					}
					return store.Claim(ctx, f)
				}}
				terms := campaign(t, lockerOn(t, flaky), func(ctx context.Context, f fencedstore.Fence) error {
					if calls.Load() == 1 {
						store.apply(raiseMark)
						_ = store.write(f)
					}
					<-ctx.Done()
					return ctx.Err()
				})
				pass(min(delay, DefaultClaimTimeout) + DefaultTTL)
				if terms.Load() != 2 {
					t.Errorf("%d terms, want 2", terms.Load())
				}
				pass(delay)
			})
		})
	}
}

func TestTermsThatAreAllRefusedBackOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := new(markStore)
		l := deployment(fakeQuorum(1)).locker(t, Options{TTL: 200 * time.Millisecond, Stores: []fencedstore.Claimer{store}})
		terms := campaign(t, l, func(ctx context.Context, f fencedstore.Fence) error {
			store.apply(raiseMark)
			return store.keepWriting(ctx, f)
		})
		pass(time.Minute)
		if n := terms.Load(); n < 50 || n > 70 {
			t.Errorf("%d terms in a minute, want about one a second", n)
		}
	})
}

func TestElectAndFencerRecoverFromTheSameRefusals(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		store := new(markStore)
		runs := 0
		work := func(_ context.Context, f fencedstore.Fence) error {
			runs++
			if runs == 1 {
				store.apply(change)
			}
			return store.write(f)
		}
		fencer, err := leader.New("r", []fencedstore.Claimer{store}, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = fencer.Do(t.Context(), func(context.Context) (bool, error) { return true, nil }, work)
		if err != nil || runs != 2 {
			t.Errorf("Fencer.Do: %v after %d runs", err, runs)
		}

		runs = 0
		err = lockerOn(t, store).Elect(expiringIn(t, DefaultTTL), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			if work(ctx, f) != nil {
				<-ctx.Done()
			}
			return ctx.Err()
		})
		if err != nil || runs != 2 {
			t.Errorf("Elect: %v after %d runs", err, runs)
		}
	})
}

func TestRefusedHolderKeepsItsLockAndIsWarnedOnce(t *testing.T) {
	t.Parallel()
	onEachRefusal(t, func(t *testing.T, change markChange) { //nolint:thelper // it is the test
		for length, want := range map[time.Duration]int{time.Second: 0, 2 * DefaultTTL: 1} {
			var log warningLog
			store := new(markStore)
			l := deployment(fakeQuorum(1)).locker(t, Options{Stores: []fencedstore.Claimer{store}, Logger: log.logger()})
			err := l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
				store.apply(change)
				_ = store.keepWriting(expiringIn(t, length), f)
				return context.Cause(ctx)
			})
			if got := log.count("acquire it again"); err != nil || got != want || store.claims != 1 {
				t.Errorf("a job of %v: %v, with %d warnings and %d claims", length, err, got, store.claims)
			}
		}
	})
}
