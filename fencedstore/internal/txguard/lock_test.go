package txguard

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

func claim(id int64) claimByHand { return claimByHand{"postgres", fencedstore.Fence{ID: id}} }

func TestClearedClaimsCastDoubtOnlyOnOlderLocks(t *testing.T) {
	t.Parallel()
	s := claimSet{claims: map[claimByHand]bool{}}
	older := bridge.Now()
	for id := range int64(maxClaimsByHand + 1) {
		s.add(claim(id))
	}
	if got := len(s.claims); got > maxClaimsByHand {
		t.Errorf("got %d claims, want at most %d", got, maxClaimsByHand)
	}
	if !s.mayHave(claim(0), older) {
		t.Error("a cleared claim counts as never made, want it in doubt")
	}
	if s.mayHave(claim(-1), bridge.Now()) {
		t.Error("a new lock without a claim is in doubt, want it known")
	}
}

func TestClaimsUpToTheLimitAreKnownExactly(t *testing.T) {
	t.Parallel()
	s := claimSet{claims: map[claimByHand]bool{}}
	older := bridge.Now()
	for id := range int64(maxClaimsByHand) {
		s.add(claim(id))
	}
	if !s.mayHave(claim(0), bridge.Now()) {
		t.Error("the first claim is forgotten, want it known")
	}
	if s.mayHave(claim(-1), older) {
		t.Error("an older lock without a claim is in doubt, want it known")
	}
}

func TestLeaderExcusesAnInnerLockHoweverManyClaimsFollow(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: "inner", ID: 1, Holder: "h"}
	ctx := fencedstore.NewLeaseContext(t.Context(), f, func() time.Duration { return time.Hour })
	ctx = bridge.WithOrigin(ctx, f, bridge.Origin{ClaimedAt: bridge.Now()})
	inner := Database{Package: "postgres"}.lock(ctx, fencedstore.Tenure{Fence: f, Lease: fencedstore.LeaseOf(ctx, f)})
	for id := range int64(maxClaimsByHand + 1) {
		NoteClaim(t.Context(), "postgres", fencedstore.Fence{ID: id})
	}
	if leader := (enclosingLocks{exist: true}); !leader.standsInFor(inner) {
		t.Error("the lock without stores is required, want it optional")
	}
}
