// Package lockedcall recognizes a call that the function of a lock makes without the lock's context.
// It reads the call stack, so it never affects another goroutine, and misses the goroutines that the
// function starts.
package lockedcall

import (
	"context"
	"sync/atomic"

	"github.com/fenced-go/fenced/internal/callstack"
)

// FencesKey is the context key of package fencedstore. Its value is not nil in a context that has
// fences, or that comes from fencedstore.WithoutFences.
type FencesKey struct{}

// running counts the open calls of Run, so that a process without a lock reads no stack.
var running atomic.Int64

// Run calls fn, the function of a lock.
//
//go:noinline
func Run(fn func()) {
	running.Add(1)
	defer running.Add(-1)
	fn()
}

var mark = callstack.MarkOf(Run)

// MayHaveDropped is the cheap half of [HasDropped], which reads no stack.
func MayHaveDropped(ctx context.Context) bool {
	return running.Load() > 0 && ctx.Value(FencesKey{}) == nil
}

// HasDropped reports whether the caller runs below [Run], although ctx has no fence, and does not come
// from fencedstore.WithoutFences.
func HasDropped(ctx context.Context) bool { return MayHaveDropped(ctx) && mark.OnStack() }
