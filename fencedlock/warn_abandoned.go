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

// handOut prepares the result of an acquire for the user. On success, it returns a new *Lock for k,
// whose garbage collection reveals a forgotten Release (see newHandle).
func handOut(k *Lock, err error) (*Lock, error) {
	if err != nil {
		return nil, err
	}
	return k.newHandle(), nil
}

// handOutSet prepares the result of an acquire for the user. On success, it returns a copy of set
// with new *Lock values, whose garbage collection reveals a forgotten Release (see newHandle).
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

// warnIfAbandoned warns, once for each lock, if the caller's Lock was garbage collected without a
// release. It runs after scheduled renewals, and does not release the lock.
func (k *Lock) warnIfAbandoned(fenceID int64) {
	dropped := k.abandon.active.Load() && k.abandon.handle.Value() == nil
	if !dropped || k.Err() != nil || !k.abandon.active.Swap(false) {
		return
	}
	if k.locker.abandonedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(abandonedWarning, fenceID)
	}
}
