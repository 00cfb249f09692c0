package txguard

import (
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// lateLocks has, for each open transaction of this process, the locks whose fences were added after
// BEGIN. Even if such a lock is released, its guard blocks new claims until the transaction ends.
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

// OutlivesOlderLock reports whether an older lock on f.Resource was acquired and released inside a
// transaction of this process that is still open. That transaction blocks the claim of f. It may be
// the claimer's own transaction, so it must not be evicted.
//
// Only resource names are compared, because two handles may lead to one database. So a test that
// releases a lock inside a transaction needs a name that no parallel test uses.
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
