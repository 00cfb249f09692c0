// Package owners finds the lock, or the leader's term, to which a fence of this process belongs. Stores
// tell that owner when they have checked, refused or spent its fence, or have committed a write with it.
//
// A fence is identified by its Holder, which an owner chooses at random for each fence.
package owners

import "sync"

// Owner is a lock or a leader's term.
type Owner interface {
	// EndAsSpent ends the owner and its contexts. It may be called after the owner has ended.
	EndAsSpent()
}

// The table is global, because a call may get its fence as an argument, and use any context.
var (
	mu       sync.RWMutex
	byHolder = make(map[string]Owner)
)

// Add makes o the owner of the fence that has this holder, until [Remove].
func Add(holder string, o Owner) {
	mu.Lock()
	defer mu.Unlock()
	byHolder[holder] = o
}

// Remove undoes [Add].
func Remove(holder string) {
	mu.Lock()
	defer mu.Unlock()
	delete(byHolder, holder)
}

// Of returns the owner of the fence that has this holder, or nil.
func Of(holder string) Owner {
	mu.RLock()
	defer mu.RUnlock()
	return byHolder[holder]
}

// NoteCommit tells the lock of the fence that has this holder, if any, that a write has been committed.
func NoteCommit(holder string) {
	if lock, ok := Of(holder).(interface{ NoteCommit() }); ok {
		lock.NoteCommit()
	}
}
