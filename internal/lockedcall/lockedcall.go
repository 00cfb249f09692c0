// Package lockedcall finds the lock of a call that the lock's function makes without its context. It
// reads the call stack, so it never affects another goroutine, and misses the goroutines that the
// function starts.
package lockedcall

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/fenced-go/fenced/internal/callstack"
)

// Each open call of Run has a number, which its stack spells.
var (
	running  atomic.Int64 // so that a process without a lock reads no stack
	mu       sync.Mutex
	contexts = make(map[uint]context.Context)
	highest  uint   // the highest number so far
	unused   []uint // numbers to use again, because a small number needs few frames
)

// Run calls fn, the function of the lock whose context is ctx.
func Run(ctx context.Context, fn func()) {
	n := add(ctx)
	hasReturned := false
	// After a panic or runtime.Goexit, the callers' deferred functions still see n on their stack.
	// So n is never used again, or they could find the lock of another goroutine.
	defer func() { remove(n, hasReturned) }()
	callstack.Spell(n, fn)
	hasReturned = true
}

func add(ctx context.Context) (n uint) {
	running.Add(1)
	mu.Lock()
	defer mu.Unlock()
	if last := len(unused) - 1; last >= 0 {
		n = unused[last]
		unused = unused[:last]
	} else {
		highest++
		n = highest
	}
	contexts[n] = ctx //nolint:fatcontext // it keeps a context, and derives none
	return n
}

func remove(n uint, mayReuse bool) {
	running.Add(-1)
	mu.Lock()
	defer mu.Unlock()
	delete(contexts, n)
	if mayReuse {
		unused = append(unused, n)
	}
}

// Innermost returns the context of the innermost open [Run] above the caller, or nil.
func Innermost() context.Context {
	for ctx := range Contexts {
		return ctx
	}
	return nil
}

// Contexts yields the context of each open [Run] above the caller, the innermost first.
func Contexts(yield func(context.Context) bool) {
	if running.Load() == 0 {
		return
	}
	for n := range callstack.Numbers {
		mu.Lock()
		ctx, isOpen := contexts[n]
		mu.Unlock()
		if isOpen && !yield(ctx) {
			return
		}
	}
}
