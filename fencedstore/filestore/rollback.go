package filestore

import (
	"fmt"
	"os"
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// claimMemory notices a rollback that leaves the mount in place. Marks never fall, and Forget raises
// the floor first, so a Store's last claim can be made again only if the disk has lost that claim.
type claimMemory struct {
	mu          sync.Mutex
	lastRecords records
	lastMark    mark
	highestID   int64 // of all claims
	lostUpTo    int64 // highestID at the last rollback
}

func (c *claimMemory) add(r records, m mark) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastRecords = r
	c.lastMark = m
	c.highestID = max(c.highestID, m.id)
}

// check refuses f if a rollback may have undone a newer claim. Like the floor, the refusal applies to
// all resources, and a higher fence passes.
func (c *claimMemory) check(f fencedstore.Fence) error {
	c.mu.Lock()
	r := c.lastRecords
	last := c.lastMark
	highestID := c.highestID
	c.mu.Unlock()
	if r == "" {
		return nil
	}

	isRolledBack := false
	// While the claim's mark file exists, one system call rules out a rollback. A listing takes five.
	if _, err := os.Lstat(r.markFile(last)); err != nil {
		// The disk has lost the last claim if its ID could be claimed again. An error from damaged
		// records does not count as a rollback, because a rollback refuses the fences of all resources.
		_, refusal := r.checkClaimable(fencedstore.Fence{ID: last.id})
		isRolledBack = refusal == nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if isRolledBack {
		c.lostUpTo = max(c.lostUpTo, highestID)
	}
	if f.ID > c.lostUpTo {
		return nil
	}
	return fmt.Errorf("the directory has lost claims, as after a rollback; take a higher fence, or end all holders and open the store again: %w",
		&fencedstore.StaleError{Fence: f, Newest: c.lostUpTo})
}
