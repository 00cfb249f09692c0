package storetest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore/storetest"
)

func caseByName(tb testing.TB, name string) storetest.Case {
	tb.Helper()
	for _, c := range storetest.AllCases() {
		if c.Name == name {
			return c
		}
	}
	tb.Fatalf("no case is called %q", name)
	return storetest.Case{}
}

func TestEveryMutantFailsItsCases(t *testing.T) {
	t.Parallel()
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			if m.timed {
				synctest.Test(t, m.failsItsCases)
			} else {
				m.failsItsCases(t)
			}
		})
	}
}

func (m mutant) failsItsCases(t *testing.T) {
	t.Helper()
	for _, name := range m.fails {
		err := storetest.Watch(t.Context(), time.Minute, time.Minute, caseByName(t, name), storetest.EnvOf(t, harness(env{m})))
		if err == nil || errors.Is(err, storetest.ErrSkip) {
			t.Errorf("%s: got %v, want it to fail", name, err)
		}
		t.Logf("%s: %v", name, err)
	}
}

func TestEveryCaseFailsOnSomeMutant(t *testing.T) {
	t.Parallel()
	all := mutants()
	for _, c := range storetest.AllCases() {
		if !slices.ContainsFunc(all, func(m mutant) bool { return slices.Contains(m.fails, c.Name) }) {
			t.Errorf("%s: no mutant fails it, so it tests nothing", c.Name)
		}
	}
}

func TestTheStoreThatMutantsAreMadeOfPasses(t *testing.T) {
	t.Parallel()
	for _, c := range storetest.AllCases() {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			if err := storetest.Watch(t.Context(), time.Minute, time.Minute, c, storetest.EnvOf(t, harness(env{}))); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestCasesAreNamedAndExplained(t *testing.T) {
	t.Parallel()
	seen := map[string]bool{}
	for _, c := range storetest.AllCases() {
		if c.Name == "" || strings.Trim(c.Name, "abcdefghijklmnopqrstuvwxyz-") != "" || seen[c.Name] {
			t.Errorf("name %q: want lower-case words, used once", c.Name)
		}
		seen[c.Name] = true
		if !strings.HasSuffix(c.Rule, ".") {
			t.Errorf("%s: rule %q: want a sentence", c.Name, c.Rule)
		}
	}
}

func TestACaseThatHangsIsReported(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	defer close(release)
	hangs := storetest.Case{Name: "hangs", Run: func(context.Context, storetest.Env) error {
		<-release
		return nil
	}}
	err := storetest.Watch(t.Context(), time.Millisecond, 20*time.Millisecond, hangs, env{})
	if err == nil || !strings.Contains(err.Error(), "hangs did not return") || !strings.Contains(err.Error(), "goroutine ") {
		t.Errorf("got %v, want the case's name and the stacks", err)
	}
	obeys := storetest.Case{Name: "obeys", Run: func(ctx context.Context, _ storetest.Env) error {
		<-ctx.Done()
		return ctx.Err()
	}}
	if err := storetest.Watch(t.Context(), time.Millisecond, time.Minute, obeys, env{}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the case's own error", err)
	}
}

// Every case from Cases must run without a Harness. It must not skip, because callers may treat a
// skip as a failure.
func TestCasesHasNoneThatNeedsAHarness(t *testing.T) {
	t.Parallel()
	for _, c := range storetest.Cases() {
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			if err := c.Run(t.Context(), env{}); err != nil {
				t.Error(err)
			}
		})
	}
}

// This store has a bug: it applies a write but returns the context's error. The conformance suite
// must catch that even if the first writes are slow, which distorts its timing.
func TestSlowWritesDoNotHideAnEffectAfterTheContext(t *testing.T) {
	t.Parallel()
	for slow := range int64(6) {
		synctest.Test(t, func(t *testing.T) {
			var writes atomic.Int64
			stalls := mutant{wrong: func(s *toy) {
				write := endsAfterTheEffect(s.write)
				s.write = func(ctx context.Context, f fence, key string, value []byte) error {
					if writes.Add(1) <= slow && ctx.Err() == nil {
						select {
						case <-time.After(time.Second):
						case <-ctx.Done():
							return ctx.Err()
						}
					}
					return write(ctx, f, key, value)
				}
			}}
			if err := caseByName(t, "context-that-ends-leaves-one-outcome").Run(t.Context(), env{stalls}); err == nil {
				t.Errorf("with %d slow writes the case passed, want it to fail", slow)
			}
		})
	}
}

func TestAnySequenceIsCompleteWithoutADeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		countWrites := func(ctx context.Context) (writes int) {
			counting := mutant{wrong: func(s *toy) {
				write := s.write
				s.write = func(ctx context.Context, f fence, key string, value []byte) error {
					writes++
					return write(ctx, f, key, value)
				}
			}}
			if err := caseByName(t, "any-sequence").Run(ctx, env{counting}); err != nil {
				t.Fatal(err)
			}
			return writes
		}
		ample, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if got, want := countWrites(t.Context()), countWrites(ample); got != want {
			t.Errorf("got %d writes, want %d as with a distant deadline", got, want)
		}
	})
}
