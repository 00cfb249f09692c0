package txguard

import (
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/testenv"
)

// Not parallel: another test overflows the global claimsByHand set, which could make this test pass
// by accident.
func TestClaimByHandIsKnownAfterItsFenceIsReused(t *testing.T) {
	var buf testenv.Buffer
	NoteClaim(t.Context(), "postgres", fencedstore.Fence{Resource: buf.Lend("r"), ID: 1, Holder: buf.Lend("h")})
	buf.Overwrite()
	claim := claimByHand{"postgres", fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}}
	if !claimsByHand.mayHave(claim, bridge.Now()) {
		t.Error("the claim counts as never made, want it known")
	}
}
