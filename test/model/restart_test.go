package model_test

import (
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

// A node that restarts without its data must wait before it votes again. If it waits no longer than
// deadline + 2*off, fences can stop increasing. off is the maximum clock error.
func TestEmptyNodeHasToWaitForVotesAndClocks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ off, deadline int }{{0, 1}, {0, 3}, {1, 1}, {1, 2}} {
		// After this wait, the node's old votes have expired, and all clocks are past its lost
		// fences.
		enough := c.deadline + 2*c.off + 1
		for wait := enough - 1; wait <= enough; wait++ {
			t.Run(fmt.Sprintf("clocks off by %d, deadline %d, wait %d", c.off, c.deadline, wait), func(t *testing.T) {
				t.Parallel()
				r := model.Restart{
					Nodes: 3, Majority: 2, Attempts: 2, Losses: 1,
					Off: c.off, Deadline: c.deadline, Wait: wait, End: c.deadline + wait + 2*c.off + 3,
				}
				if wait < enough {
					breaks(t, r.Model(), model.Rising)
				} else {
					keeps(t, r.Model())
				}
			})
		}
	}
}

// A majority of the nodes restart without their data, together or one by one. If each waits long
// enough before it votes again, fences must stay unique and increasing.
func TestMajorityMayComeBackEmptyAfterTheWait(t *testing.T) {
	t.Parallel()
	for off, losses := range []int{3, 2} {
		t.Run(fmt.Sprintf("clocks off by %d, %d lost", off, losses), func(t *testing.T) {
			t.Parallel()
			wait := 1 + 2*off + 1
			keeps(t, model.Restart{
				Nodes: 3, Majority: 2, Attempts: 2, Losses: losses, Off: off, Deadline: 1, Wait: wait, End: wait + 2*off + 4,
			}.Model())
		})
	}
}

func TestThreeAttemptsBearRestarts(t *testing.T) {
	t.Parallel()
	keeps(t, model.Restart{Nodes: 3, Majority: 2, Attempts: 3, Losses: 2, Deadline: 1, Wait: 2, End: 4}.Model())
}
