package testenv

import "runtime"

// Allocated returns the number of bytes allocated while fn runs. It counts the whole process, so
// the calling test must not be parallel.
func Allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
