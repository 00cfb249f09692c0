// Package refusal tells a store's refusal of a fence from other errors.
package refusal

import (
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
)

// Is reports whether err says that a fence is stale, reused or not claimed.
func Is(err error) bool {
	return errors.Is(err, fencedstore.ErrStale) || errors.Is(err, fencedstore.ErrFenceReused) || errors.Is(err, fencedstore.ErrNotClaimed)
}
