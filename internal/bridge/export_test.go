package bridge

// Watched returns the number of fences that are kept in memory.
func Watched() int {
	watchesMu.RLock()
	defer watchesMu.RUnlock()
	return len(watches)
}
