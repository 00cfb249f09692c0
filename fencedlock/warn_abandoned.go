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

// handOut turns the result of an acquisition into that of a public call.
func handOut(k *Lock, err error) (*Lock, error) {
	if err != nil {
		return nil, err
	}
	return k.newHandle(), nil
}

// handOutSet is handOut for a set.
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

// newHandle returns a second Lock on the state of k. Only the caller may keep it, so that it
// becomes garbage when the caller drops it.
func (k *Lock) newHandle() *Lock {
	handle := &Lock{k.lockState}
	if !k.lease.Terms().FreeAtMaxHold { // such a lock needs no release
		k.abandon.handle = weak.Make(handle)
		k.abandon.active.Store(true)
	}
	return handle
}

// warnIfAbandoned follows a renewal. It logs only once for each lock, and leaves the lock alone.
func (k *Lock) warnIfAbandoned(fenceID int64) {
	dropped := k.abandon.active.Load() && k.abandon.handle.Value() == nil
	if !dropped || k.Err() != nil || !k.abandon.active.Swap(false) {
		return
	}
	if k.locker.abandonedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(abandonedWarning, fenceID)
	}
}
