package bridge

import (
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

func TestCacheKeepsOnlyTheLastFences(t *testing.T) {
	t.Parallel()
	var c refusalCache
	const last = 2 * refusalCacheSize
	for id := range int64(last + 1) {
		c.add(fencedstore.Fence{ID: id}, fencedstore.ErrStale)
	}
	for id, want := range map[int64]error{0: nil, last - refusalCacheSize: fencedstore.ErrStale, last: fencedstore.ErrStale} {
		if got := c.get(fencedstore.Fence{ID: id}); !errors.Is(got, want) {
			t.Errorf("fence %d: got %v, want %v", id, got, want)
		}
	}
}
