package testenv

import (
	"errors"
	"runtime"
	"strings"
	"testing"
)

const oversizedBytes = 64 << 20

// Allocated returns the number of bytes allocated while fn runs. It counts the whole process, so
// the calling test must not be parallel.
func Allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Oversized returns a string of 64 MiB, for [WantRefusalWithoutCopy].
func Oversized() string { return strings.Repeat("a", oversizedBytes) }

// WantRefusalWithoutCopy wants call to fail with want, and not to copy its [Oversized] argument. The
// calling test must not be parallel.
func WantRefusalWithoutCopy(tb testing.TB, name string, want error, call func() error) {
	tb.Helper()
	var err error
	allocated := Allocated(func() { err = call() })
	if !errors.Is(err, want) || allocated > oversizedBytes/2 {
		tb.Errorf("%s: got %.200v after allocating %d bytes, want %v without a copy", name, err, allocated, want)
	}
}
