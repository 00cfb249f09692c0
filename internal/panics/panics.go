// Package panics carries a panic from a goroutine to the caller for whom it works. That caller may
// recover, as net/http does, whereas a panic on our own goroutine would end the process.
package panics

import "sync/atomic"

// Relay keeps the first panic of any number of goroutines. The zero value is ready, and it is safe
// for concurrent use.
type Relay struct{ value atomic.Pointer[any] }

// Catch recovers from a panic, and keeps its value. Defer the call directly, and so that it runs
// before the goroutine tells the caller that it has ended.
func (r *Relay) Catch() {
	if value := recover(); value != nil {
		r.value.CompareAndSwap(nil, new(value))
	}
}

// Caught reports whether Raise would panic.
func (r *Relay) Caught() bool { return r.value.Load() != nil }

// Raise panics with the value that was caught, if there is one, and forgets that value.
func (r *Relay) Raise() {
	if value := r.value.Swap(nil); value != nil {
		panic(*value)
	}
}
