package callstack_test

import (
	"testing"

	"github.com/fenced-go/fenced/internal/callstack"
)

//go:noinline
func marked(fn func()) { fn() }

//go:noinline
func other(fn func()) { fn() }

func below(depth int, fn func()) {
	if depth == 0 {
		fn()
		return
	}
	below(depth-1, fn)
}

func TestMarkIsFoundOnlyBelowItsFunction(t *testing.T) {
	t.Parallel()
	mark := callstack.MarkOf(marked)
	want := func(where string, want bool) {
		if got := mark.OnStack(); got != want {
			t.Errorf("%s: got %t, want %t", where, got, want)
		}
	}
	for depth := range 1100 {
		marked(func() { below(depth, func() { want("below the function", true) }) })
		other(func() { below(depth, func() { want("below another function", false) }) })
	}
	marked(func() {
		done := make(chan struct{})
		go func() {
			defer close(done)
			want("on another goroutine", false)
		}()
		<-done
	})
}
