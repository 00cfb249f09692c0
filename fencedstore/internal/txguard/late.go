package txguard

import (
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// lateLocks has, for each open transaction of this process, the locks that joined it after it
// began. Their guards outlive them.
var lateLocks = lockSet{byTx: map[*Tracker][]fencedstore.Tenure{}}

type lockSet struct {
	mu   sync.Mutex
	byTx map[*Tracker][]fencedstore.Tenure
}

func (s *lockSet) add(t *Tracker, lock fencedstore.Tenure) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byTx[t] = append(s.byTx[t], lock)
}

func (s *lockSet) remove(t *Tracker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.byTx, t)
}

// OutlivedLock returns the ID of a fence on resource that was taken and released inside a
// transaction of this process that is still open. That transaction may be waiting for the claim
// that it blocks.
func OutlivedLock(resource string) (id int64, ok bool) {
	lateLocks.mu.Lock()
	defer lateLocks.mu.Unlock()
	for _, locks := range lateLocks.byTx {
		for _, lock := range locks {
			if lock.Fence.Resource == resource && lock.Lease.Released() {
				return lock.Fence.ID, true
			}
		}
	}
	return 0, false
}
