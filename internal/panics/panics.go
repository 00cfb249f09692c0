// Package panics re-raises a background goroutine's panic in the caller that waits for the
// goroutine. That caller may recover, as net/http does, whereas a panic on our own goroutine would
// end the process.
package panics

import (
	"cmp"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"
)

// Relay keeps the first panic of any number of goroutines. The zero value is ready, and it is safe
// for concurrent use.
type Relay struct {
	Logger *slog.Logger // gets the stack of the first panic; nil means slog.Default
	value  atomic.Pointer[any]
}

// Catch recovers from a panic, and keeps its value. Use it as "defer r.Catch()". It must run before
// the goroutine signals that it is done, or the waiting caller could miss the panic.
func (r *Relay) Catch() {
	value := recover()
	if value == nil || !r.value.CompareAndSwap(nil, new(value)) {
		return
	}
	defer func() { _ = recover() }() // the logger may be the code that panics
	// The stack of Raise will not show the faulty function. The value is left out, because it may
	// contain a secret.
	cmp.Or(r.Logger, slog.Default()).Warn("fenced: panic in a background goroutine", "stack", string(debug.Stack()))
}

// Caught reports whether Raise would panic.
func (r *Relay) Caught() bool { return r.value.Load() != nil }

// Raise panics with the value that was caught, if there is one, and forgets that value.
func (r *Relay) Raise() {
	if value := r.value.Swap(nil); value != nil {
		panic(*value)
	}
}

// maxCleanUp limits how long CleanUp waits for the cleanup function during a panic.
const maxCleanUp = time.Second

// CleanUp runs a cleanup function without letting it hang during a panic. Use it as "defer
// panics.CleanUp(end)".
func CleanUp(end func()) {
	value := recover()
	if value == nil {
		end()
		return
	}
	// After a driver has panicked, sql.Conn.Close and sql.Tx.Rollback can block forever. Run the
	// cleanup with a timeout, and then resume the panic.
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer func() { _ = recover() }() // if the cleanup panics too, keep the original panic
		end()
	}()
	select {
	case <-done:
	case <-time.After(maxCleanUp):
	}
	panic(value)
}
