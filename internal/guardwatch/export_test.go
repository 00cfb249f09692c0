package guardwatch

// Watched returns the number of fences that are kept in memory.
func Watched() int {
	mu.RLock()
	defer mu.RUnlock()
	return len(watches)
}
