package fencedlock

import (
	"sync/atomic"
	"weak"
)

const abandonedWarning = "the lock was never released, and the program has dropped it, so it is still renewed and blocks others: " +
	"use Do or defer Release, also for a lock that is meant to last; for a lock that should expire, set AcquireOptions.MaxHold"

// abandonWatch notices when the garbage collector has freed the caller's Lock.
type abandonWatch struct {
	handle weak.Pointer[Lock] // written before active is set
	active atomic.Bool
}

// handOut returns a copy of k for the user, or err. Only the user references the copy, so if it is
// garbage collected while held, the user has forgotten to call Release.
func handOut(k *Lock, err error) (*Lock, error) {
	if err != nil {
		return nil, err
	}
	return k.newHandle(), nil
}

// handOutSet returns a copy of set for the user, or err. Only the user references the copied Locks,
// so if they are garbage collected while held, the user has forgotten to call Release.
func handOutSet(set *LockSet, err error) (*LockSet, error) {
	if err != nil {
		return nil, err
	}
	handles := make([]*Lock, len(set.locks))
	for i, k := range set.locks {
		handles[i] = k.newHandle()
	}
	return &LockSet{handles}, nil
}

// newHandle returns a Lock for the caller that shares k's state. The Locker keeps only a weak
// pointer to it, so that warnIfAbandoned can tell when the caller has dropped the Lock.
func (k *Lock) newHandle() *Lock {
	handle := &Lock{k.lockState}
	if !k.lease.Terms().FreeAtMaxHold { // a lock that frees itself at MaxHold needs no Release
		k.abandon.handle = weak.Make(handle)
		k.abandon.active.Store(true)
	}
	return handle
}

// warnIfAbandoned warns once if the user's copy of k was garbage collected without a Release. It
// runs after scheduled renewals, and does not release the lock.
func (k *Lock) warnIfAbandoned(fenceID int64) {
	dropped := k.abandon.active.Load() && k.abandon.handle.Value() == nil
	if !dropped || k.Err() != nil || !k.abandon.active.Swap(false) {
		return
	}
	if k.locker.abandonedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(abandonedWarning, fenceID)
	}
}
