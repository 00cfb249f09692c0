package txguard

import (
	"slices"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// Not parallel: another test overflows the global claimsByHand set, which would change the result
// of Beside.
func TestBesideLeavesOutOnlyAnUnrelatedLock(t *testing.T) {
	unrelated := fencedstore.Fence{Resource: "unrelated", ID: 1, Holder: "h"}
	unknown := fencedstore.Fence{Resource: "unknown", ID: 1, Holder: "h"}
	own := fencedstore.Fence{Resource: "own", ID: 1, Holder: "h"}
	ctx := bridge.WithOrigin(t.Context(), unrelated, bridge.Origin{ClaimedAt: bridge.Now()})
	ctx = fencedstore.NewContext(ctx, unrelated)
	ctx = fencedstore.NewContext(ctx, unknown)
	ctx = fencedstore.NewContext(ctx, own)

	got := Database{Package: "postgres"}.Beside(ctx, own)
	if !slices.Equal(got.All, []fencedstore.Fence{unknown}) || got.Optional != 1 {
		t.Errorf("got %v with %d optional, want only the optional %v", got.All, got.Optional, unknown)
	}
}
