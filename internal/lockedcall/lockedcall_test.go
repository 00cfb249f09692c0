package lockedcall

import (
	"context"
	"runtime"
	"sync"
	"testing"
)

func lockContext(name any) context.Context {
	return context.WithValue(context.Background(), FencesKey{}, name)
}

// adopter returns the name of the lock that adopts a call without a context, or nil.
func adopter() any { return Adopt(context.Background()).Value(FencesKey{}) }

func TestEachGoroutineFindsItsOwnLock(t *testing.T) {
	const locks = 2000
	var entered, finished sync.WaitGroup
	entered.Add(locks)
	for name := range locks {
		finished.Go(func() {
			Run(lockContext(name), func() {
				entered.Done()
				entered.Wait()
				Run(lockContext("inner"), func() {
					if got := adopter(); got != "inner" {
						t.Errorf("got %v, want the inner lock", got)
					}
				})
				if got := adopter(); got != name {
					t.Errorf("got %v, want %d", got, name)
				}
			})
		})
	}
	finished.Wait()
	wantNoOpenCall(t)
}

func wantNoOpenCall(t *testing.T) {
	t.Helper()
	if len(contexts) != 0 || running.Load() != 0 {
		t.Errorf("%d contexts are kept, and %d calls count as running", len(contexts), running.Load())
	}
}

func TestNumbersAreUsedAgain(t *testing.T) {
	before := highest
	for range 100 {
		Run(t.Context(), func() {})
	}
	if highest > before+1 {
		t.Errorf("the highest number has grown from %d to %d", before, highest)
	}
}

// whileAnotherLockRuns calls fn while a lock that has just begun runs on another goroutine.
func whileAnotherLockRuns(fn func()) {
	entered, done := make(chan struct{}), make(chan struct{})
	var other sync.WaitGroup
	other.Go(func() {
		Run(lockContext("other"), func() {
			close(entered)
			<-done
		})
	})
	<-entered
	fn()
	close(done)
	other.Wait()
}

func TestDeferredCallAfterAnAbruptEndFindsNoOtherLock(t *testing.T) {
	for how, end := range map[string]func(){"panic": func() { panic("bug") }, "Goexit": runtime.Goexit} {
		want := func(lock any) {
			whileAnotherLockRuns(func() {
				if got := adopter(); got != lock {
					t.Errorf("%s: got the lock %v, want %v", how, got, lock)
				}
			})
		}
		var job sync.WaitGroup
		job.Go(func() {
			defer func() { _ = recover() }()
			defer want(nil)
			Run(lockContext("outer"), func() {
				defer want("outer")
				Run(lockContext("inner"), func() {
					defer want("inner")
					end()
				})
			})
		})
		job.Wait()
		wantNoOpenCall(t)
	}
}

func TestAdoptedContextGetsOnlyTheFences(t *testing.T) {
	type tenantKey struct{}
	type traceKey struct{}
	locked, cancel := context.WithCancel(context.WithValue(lockContext("lock"), tenantKey{}, "tenant"))
	cancel()
	Run(locked, func() {
		ctx := Adopt(context.WithValue(t.Context(), traceKey{}, "trace"))
		if !IsAdopted(ctx) || ctx.Value(FencesKey{}) != "lock" || ctx.Value(traceKey{}) != "trace" {
			t.Error("the context lacks the lock's fences, or its own value")
		}
		if ctx.Value(tenantKey{}) != nil || context.Cause(ctx) != nil {
			t.Error("the context has a value of the lock's context, or has ended with it")
		}
		if IsAdopted(Adopt(lockContext("own"))) {
			t.Error("a context with its own fences was adopted")
		}
	})
}
