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

// OutlivesOlderLock reports whether an open transaction of this process has outlived an older lock
// on f.Resource, as in: BEGIN, acquire, write, release, acquire again. The old guard blocks the
// claim of f until the transaction ends. The claim must not evict that transaction, which may be
// the caller's own.
//
// Locks are matched by resource name, in any database, because two pools may lead to the same
// database. So a test of this sequence needs a name that no parallel test uses.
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
