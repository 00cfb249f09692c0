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

// OutlivesOlderLock reports whether an older lock on the resource of f was taken and released inside
// a transaction of this process that is still open. That transaction may be waiting for the claim
// of f, which it blocks.
//
// It compares only names, because two handles may lead to one database. So a test that releases a lock
// inside a transaction needs a name that no parallel test uses.
func OutlivesOlderLock(f fencedstore.Fence) bool {
	lateLocks.mu.Lock()
	defer lateLocks.mu.Unlock()
	for _, locks := range lateLocks.byTx {
		for _, lock := range locks {
			if lock.Fence.Resource == f.Resource && lock.Fence.ID < f.ID && lock.Lease.Released() {
				return true
			}
		}
	}
	return false
}
