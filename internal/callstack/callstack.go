// Package callstack tells whether the current goroutine runs below a certain function. It uses only
// runtime.Callers, so it never confuses two goroutines, and does not follow a go statement.
package callstack

import (
	"runtime"
	"slices"
)

// Mark is the place in a function to which its callback returns.
type Mark uintptr

// MarkOf returns the Mark of run. That function must call fn directly and in one place, and must have
// the directive go:noinline.
func MarkOf(run func(fn func())) Mark {
	var caller [1]uintptr
	run(func() { runtime.Callers(2, caller[:]) })
	return Mark(caller[0])
}

// OnStack reports whether the caller was called, directly or not, by the function of m.
func (m Mark) OnStack() bool {
	// Each call of runtime.Callers unwinds the skipped frames again, so one call should cover any usual stack.
	var callers [512]uintptr
	for skip := 0; ; skip += len(callers) {
		n := runtime.Callers(skip, callers[:])
		if slices.Contains(callers[:n], uintptr(m)) {
			return true
		}
		if n < len(callers) {
			return false
		}
	}
}
