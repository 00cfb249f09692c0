package lru_test

import (
	"testing"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/lru"
)

func TestLeastRecentlyUsedValuesAreEvicted(t *testing.T) {
	t.Parallel()
	c := lru.New[string, int](10)
	c.Add("a", 1, 4)
	c.Add("b", 2, 4)
	c.Add("b", 9, 4) // ignored, because "b" is already cached
	c.Get("a")
	c.Add("c", 3, 4)
	for key, want := range map[string]int{"a": 1, "b": 0, "c": 3} {
		if got, ok := c.Get(key); got != want || ok != (want != 0) {
			t.Errorf("%s: got %d, %t, want %d", key, got, ok, want)
		}
	}
}

func TestValueAboveTheCapacityIsNotKept(t *testing.T) {
	t.Parallel()
	for _, capacity := range []int64{-1, 0, 10} {
		c := lru.New[string, int](capacity)
		c.Add("a", 1, 11)
		if _, ok := c.Get("a"); ok {
			t.Errorf("capacity %d: a value of cost 11 was kept", capacity)
		}
	}
}
