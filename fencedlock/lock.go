package fencedlock

import (
	"context"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Lock is one tenure of one resource. It is renewed until it is released or
// lost: one that is dropped without [Lock.Release] is held for as long as the
// process runs, unless [Options.MaxHold] says otherwise. It is safe for
// concurrent use.
type Lock struct {
	l        *Locker
	fence    fencedstore.Fence
	terms    terms
	parent   context.Context // whose values hooks and logs see
	attempts int             // how often Redis was asked for it
	ask      call            // acquires, then releases
	value    string          // what Redis has while it is held; made on demand
	ran      bool            // Redis may have the lock: release it if acquiring fails
	unheard  int             // requests without an answer: they may reach Redis late
	asked    instant         // when the last request that found the lock held was sent
	told     int64           // the fence of the grant that a wake-up told of
	toldMore int             // how many spare fences came with that grant
	spare    int             // how many fences after its own it may pass on
	met      *HeldError      // who was in the way
	state                    // guarded by the scheduler's mutex

	// Room for the contexts of the first request and the first release: most locks need
	// no others.
	first, last callContext

	releasing sync.Mutex // one release at a time; guards the fields below
	endTold   bool       // to hooks
	cleared   bool       // nothing is left to be released
	unsure    bool       // a release may have been executed without an answer
	result    error      // of the release that cleared it
}

// state is what changes while a lock is held.
type state struct {
	lease    lease
	since    instant                            // when it was granted
	err      error                              // nil while held
	public   bool                               // Hooks.Acquired is called, so that its end is to be told, too
	done     chan struct{}                      // made on demand
	contexts map[uint64]context.CancelCauseFunc // those to cancel at the end
	contextN uint64

	// The next renewal.
	renewAt  time.Duration // when, by the monotonic clock
	attempt  uint32        // counts them, so that an overtaken one cannot fail the next
	answerBy time.Duration // until when the one under way is waited for; 0 for none
	failing  error         // why the last one failed
	fails    int           // how many failed in a row
	doubt    time.Duration // until when the lease must be confirmed; 0 when there is no doubt
	paused   bool          // the fence is being replaced

	// The spots in the scheduler's heaps.
	watched, ready spot
}

// renewal is one request to renew a lock.
type renewal struct {
	call
	lock    *Lock
	of      fencedstore.Fence
	attempt uint32
	left    time.Duration // of the lease, when the answer came; 0 if the lock had ended
}

// Fence returns the lock's fence. It stays the same after the lock has ended;
// stores decide what it is still good for.
func (k *Lock) Fence() fencedstore.Fence { return k.fence }

// Done returns a channel that is closed when the lock ends: lost or released.
func (k *Lock) Done() <-chan struct{} {
	_, _ = k.refresh()
	s := &k.l.scheduler
	s.Lock()
	defer s.Unlock()
	if k.done == nil {
		k.done = make(chan struct{})
		if k.err != nil {
			close(k.done)
		}
	}
	return k.done
}

// Err returns nil while the lock is held, a *[LostError] when it was lost, and
// [ErrReleased] when it was released. It looks at the clock and sends nothing.
func (k *Lock) Err() error {
	_, err := k.refresh()
	return err
}

// Remaining returns for how long the lock is certainly still held if no
// renewal succeeds: 0 when it ended, or when a jump of the clock put it in
// doubt. It looks at the clock and sends nothing.
func (k *Lock) Remaining() time.Duration {
	left, _ := k.refresh()
	return left
}

// refresh ends the lock if its lease has run out, and returns what is left of the lease. So
// a holder that was paused learns of the end as soon as it asks.
func (k *Lock) refresh() (time.Duration, error) {
	s := &k.l.scheduler
	s.Lock()
	if k.err != nil {
		defer s.Unlock()
		return 0, k.err
	}
	now := s.now()
	lost := k.overdue(now)
	if lost != nil {
		k.end(lost)
		s.Unlock()
		k.l.gone([]*Lock{k})
		return 0, lost
	}
	defer s.Unlock()
	if k.doubt > 0 {
		s.watch(k, k.next(now))
		return 0, nil
	}
	left := k.lease.left(now)
	if k.l.opts.MaxHold > 0 {
		left = min(left, k.l.opts.MaxHold-(now.mono-k.since.mono))
	}
	return left, nil
}

// end marks the lock as ended. The mutex is held; call cancelContexts after unlocking it.
func (k *Lock) end(err error) {
	k.err = err
	k.l.scheduler.forget(k)
	if k.done != nil {
		close(k.done)
	}
}

// lost makes the error of a lock that ends for reason.
func (k *Lock) lost(reason Reason) *LostError {
	return &LostError{Fence: k.fence, Reason: reason, Err: k.failing}
}
