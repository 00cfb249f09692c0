package fencedlock

import (
	"errors"
	"time"
)

// part makes c the call that ends the lock in Redis: a release or, before KeepFor has
// passed, one that keeps the resource locked until then. What others may have by now is
// not kept.
func (k *Lock) part(c *call) {
	c.op = opRelease
	left := k.keepLeft()
	if left <= 0 {
		return
	}
	s := &k.l.scheduler
	s.Lock()
	defer s.Unlock()
	if !k.public {
		return // its acquire failed, so no work was done
	}
	if lost, ok := errors.AsType[*LostError](k.err); ok && lost.Reason != HeldTooLong && lost.Reason != Closed {
		return
	}
	c.keep(left)
	c.value = k.inRedis()
}

// keep has c keep the resource locked for d instead of releasing it, if d is positive.
func (c *call) keep(d time.Duration) {
	if d > 0 {
		c.op, c.ttl = opKeep, int64((d+time.Millisecond-1)/time.Millisecond)
	}
}

// stands is for how long the resource stays locked after c.
func (c *call) stands() time.Duration {
	if c.op != opKeep {
		return 0
	}
	return time.Duration(c.ttl) * time.Millisecond
}

// keepLeft is for how long the resource is to stay locked after the holder is
// done.
func (k *Lock) keepLeft() time.Duration {
	if k.terms.keepFor == 0 {
		return 0
	}
	return k.terms.keepFor - (k.l.now().mono - k.since.mono)
}
