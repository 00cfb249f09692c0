package storetest_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// mutant describes a store with one deliberate bug, and the conformance cases that must catch it.
type mutant struct {
	name   string
	fails  []string
	timed  bool                    // the bug depends on exact timing, so use a fake clock
	wrong  func(s *toy)            // injects the bug into a correct store
	reopen func(old *state) *state // state after Reopen; nil keeps it
	lose   func(op string, f fencedstore.Fence, answer error) error

	rejected func(f fence) error            // the result of a write to a read-only backend
	resends  bool                           // an interrupted write is sent again
	forget   func(st *state) int64          // replaces state.forget, if not nil
	check    func(unsafe bool) (found bool) // replaces the correct Check, if not nil
}

type fence = fencedstore.Fence

func claimed(name string, fn func(st *state, f fence) error, fails ...string) mutant {
	return mutant{name: name, fails: fails, wrong: func(s *toy) {
		s.claim = s.claims(func(f fence) error { return fn(s.state, f) })
	}}
}

func written(name string, fn func(st *state, f fence, key string, value []byte) error, fails ...string) mutant {
	return mutant{name: name, fails: fails, wrong: func(s *toy) {
		s.write = s.writes(func(f fence, key string, value []byte) error { return fn(s.state, f, key, value) })
	}}
}

func confused(name string, change func(f fence) fence, fails ...string) mutant {
	return mutant{name: name, fails: fails, wrong: func(s *toy) {
		claim, write := s.claim, s.write
		s.claim = func(ctx context.Context, f fence) error { return claim(ctx, change(f)) }
		s.write = func(ctx context.Context, f fence, key string, value []byte) error {
			return write(ctx, change(f), key, value)
		}
	}}
}

func answers(name string, change func(err error) error, fails ...string) mutant {
	return mutant{name: name, fails: fails, wrong: func(s *toy) {
		claim, write := s.claim, s.write
		s.claim = func(ctx context.Context, f fence) error { return change(claim(ctx, f)) }
		s.write = func(ctx context.Context, f fence, key string, value []byte) error {
			return change(write(ctx, f, key, value))
		}
	}}
}

// pause sleeps briefly, to widen a mutant's race window.
func pause() { <-time.After(rand.N(500 * time.Microsecond)) }

func mutants() []mutant {
	return slices.Concat(claimMutants(), markMutants(), nameMutants(), writeMutants(), valueMutants(), readMutants(),
		answerMutants(), inputMutants(), handleMutants(), raceMutants(), optionalMutants())
}
