package testenv

import "runtime"

// Allocated returns how many bytes the whole process allocates while fn runs. So its test must not
// be parallel.
func Allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}
