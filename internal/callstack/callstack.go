// Package callstack attaches a number to a call, so that code below the call can read it without
// getting an argument. It uses only runtime.Callers, so it never confuses two goroutines, and does not
// follow a go statement.
//
// [Spell] calls itself once for each binary digit of the number: from one line for a 0, and from
// another line for a 1. The return addresses on the stack then show which line has made each call.
package callstack

import (
	"runtime"
	"slices"
)

// Spell calls fn below one frame for each binary digit of n, which must be positive.
//
//go:noinline
func Spell(n uint, fn func()) {
	// The call of fn is no digit, because profile-guided optimization may copy an indirect call.
	switch {
	case n == 0:
		fn()
	case n%2 == 0:
		Spell(n/2, fn)
	default:
		Spell((n-1)/2, fn)
	}
}

// zero and one are the addresses to which the two recursive calls of Spell return.
var zero, one = func() (uintptr, uintptr) {
	const skipped = 3 // runtime.Callers, the closure, and the Spell that has called the closure
	var digits [2]uintptr
	Spell(0b10, func() { runtime.Callers(skipped, digits[:]) })
	return digits[1], digits[0]
}()

// Numbers yields the number of each [Spell] on the caller's stack, the innermost first.
//
// Deferred functions run on top of the frames that a panic or runtime.Goexit has left, so they still
// see the numbers of those frames.
func Numbers(yield func(uint) bool) {
	callers := make([]uintptr, 512) // enough for any usual stack, and not on the heap
	depth := runtime.Callers(0, callers)
	for depth == len(callers) {
		callers = slices.Repeat(callers, 4)
		depth = runtime.Callers(0, callers)
	}
	var n uint
	for _, address := range callers[:depth] {
		switch {
		case address == zero:
			n = 2 * n
		case address == one:
			n = 2*n + 1
		case n == 0: // the frame is not the end of a number
		case !yield(n):
			return
		default:
			n = 0
		}
	}
}
