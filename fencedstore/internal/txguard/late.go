package txguard

import (
	"sync"

	"github.com/fenced-go/fenced/fencedstore"
)

// lateLocks records the locks that each open transaction of this process has picked up after BEGIN.
// A blocked claim consults it to avoid evicting its own caller: see [OutlivesOlderLock].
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

// OutlivesOlderLock reports whether the claim of f may be blocked by the caller's own transaction,
// which the claim must not evict. It detects this sequence within the process:
//  1. A transaction begins.
//  2. The caller locks f.Resource, writes in the transaction, and releases the lock.
//  3. The caller locks f.Resource again, and gets f. The transaction still holds the guard from
//     step 2, which blocks the claim of f.
func OutlivesOlderLock(f fencedstore.Fence) bool {
	lateLocks.mu.Lock()
	defer lateLocks.mu.Unlock()
	for _, locks := range lateLocks.byTx {
		for _, lock := range locks {
			// Match the name in any database, because two pools may lead to the same one. Parallel
			// tests therefore need distinct resource names, even in separate databases.
			if lock.Fence.Resource == f.Resource && lock.Fence.ID < f.ID && lock.Lease.Released() {
				return true
			}
		}
	}
	return false
}
