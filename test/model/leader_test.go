package model_test

import (
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

// leaderOrder is the order in which package leader performs its steps.
var leaderOrder = []model.Action{model.Choose, model.Confirm, model.Claim, model.Confirm}

func TestLeadersKeepEveryRuleWithAgreeingClocks(t *testing.T) {
	t.Parallel()
	for _, mark := range []uint8{0, 2, 9} {
		keeps(t, model.Leader{Tenures: 4, Order: leaderOrder, Mark: mark}.Model())
	}
}

func TestSkewedClocksOnlyDisturbALeader(t *testing.T) {
	t.Parallel()
	broken := explore(t, model.Leader{Tenures: 3, Order: leaderOrder, Skewed: true}.Model(), 0).Broken
	if len(broken) != 1 || broken[model.Undisturbed] == nil {
		t.Errorf("got %v, want only Undisturbed broken", broken)
	}
}

func TestLeaderMustConfirmBetweenChoosingAndClaiming(t *testing.T) {
	t.Parallel()
	for _, order := range [][]model.Action{
		{model.Choose, model.Claim, model.Confirm},
		{model.Confirm, model.Choose, model.Claim, model.Confirm},
	} {
		breaks(t, model.Leader{Tenures: 3, Order: order}.Model(), model.Undisturbed)
	}
}

func TestLeaderMustConfirmAfterClaiming(t *testing.T) {
	t.Parallel()
	breaks(t, model.Leader{Tenures: 2, Order: leaderOrder[:3], Skewed: true}.Model(), model.NoStaleWrite)
}
