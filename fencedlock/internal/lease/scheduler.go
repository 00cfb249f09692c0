package lease

import (
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
)

const (
	// MaxSleep is the Scheduler's longest sleep. On waking, it compares the wall and monotonic
	// clocks to detect a system suspend.
	MaxSleep = time.Second
	// minSleepLimit keeps the timer from firing more than once per 50 ms while no lease is due.
	minSleepLimit = 50 * time.Millisecond
	// maxDrift is how far the wall clock may gain on the monotonic clock during one sleep. Beyond
	// that, all leases are checked for a clock jump.
	maxDrift = 2 * time.Millisecond
)

// Scheduler renews and expires any number of leases with one goroutine and one timer. The
// goroutine starts with the first lease and stops a while after the last.
type Scheduler struct {
	backend  backend.Backend
	timeouts backend.Timeouts
	now      clock.Clock
	onLoss   func(*Lease, Reason)
	// renewEarly brings each lock's first renewal forward, because a renewal copies the lock to the
	// quorum servers that lack it. A new lock can be missing on a server that was slow to process
	// the previous holder's release.
	renewEarly bool
	notifier   notifier
	wg         sync.WaitGroup // counts the timer goroutine and the renewal batches in flight

	mu     sync.Mutex
	closed bool
	timers leaseHeap               // all running leases, by nextTick
	queues map[string]*serverQueue // by server
	ended  []endedLease            // ended leases whose callbacks will run when mu is released

	running    bool
	timer      *time.Timer
	wakeAt     time.Duration // when timer fires
	sleepLimit time.Duration // caps each sleep, so that new leases rarely need to reset timer
	// keepSleepLimit is set while leases keep arriving that are due soon. Unless it is set,
	// sleepLimit doubles each time the timer fires, up to MaxSleep.
	keepSleepLimit bool
	clockOffset    time.Duration // wall clock minus monotonic clock, at the last runDue
}

// NewScheduler returns a Scheduler that sends its renewals to b. It calls onLoss for every lost
// lease. onLoss runs without Scheduler.mu held, and must not block.
func NewScheduler(b backend.Backend, now clock.Clock, onLoss func(*Lease, Reason)) *Scheduler {
	return &Scheduler{
		backend: b, timeouts: b.Timeouts(), now: now, onLoss: onLoss, renewEarly: b.Capabilities().RepairsOnRenew,
		timers: leaseHeap{entry: func(l *Lease) *heapEntry { return &l.timerEntry }},
		queues: map[string]*serverQueue{},
	}
}

// Close ends all running leases with reason Closed and returns them.
func (s *Scheduler) Close() []*Lease {
	s.mu.Lock()
	defer s.unlockAndNotify()
	s.closed = true
	leases := slices.Clone(s.timers.leases)
	for _, l := range leases {
		l.lose(Closed)
	}
	if s.running {
		s.timer.Reset(0)
	}
	return leases
}

// Wait blocks until the renewals in flight have finished. Call it after Close. It does not wait for
// Observer callbacks, because the caller may be inside one.
func (s *Scheduler) Wait() { s.wg.Wait() }

// schedule makes sure that the timer fires in time for l's next renewal or expiry. The caller must
// hold s.mu.
func (s *Scheduler) schedule(l *Lease, now clock.Instant) {
	due := l.nextTick(now)
	s.timers.put(l, due)
	switch {
	case !s.running:
		s.start(due, now)
	case due < s.wakeAt:
		// l is due before the timer fires, so reset the timer.
		s.wakeAt = due
		s.keepSleepLimit = true
		// Avoid further timer resets, which are costly: each wakes the network poller's thread. If
		// l is due in 100 ms, limit future sleeps to 100 ms. The timer then fires in time for the
		// next lease like l.
		s.sleepLimit = min(s.sleepLimit, max(due-now.Mono, minSleepLimit))
		s.timer.Reset(due - now.Mono)
	case due < s.wakeAt+s.sleepLimit:
		s.keepSleepLimit = true
	}
}

func (s *Scheduler) start(due time.Duration, now clock.Instant) {
	s.running = true
	s.clockOffset = now.Wall - now.Mono
	s.sleepLimit = min(max(due-now.Mono, minSleepLimit), MaxSleep)
	s.keepSleepLimit = s.sleepLimit < MaxSleep
	s.wakeAt = min(due, now.Mono+MaxSleep)
	timer := time.NewTimer(s.wakeAt - now.Mono)
	s.timer = timer
	s.wg.Go(func() {
		for more := true; more; more = s.runDue() {
			<-timer.C
		}
	})
}

// runDue calls tick on each lease that is due, and resets the timer. It returns false if the timer
// goroutine should exit.
func (s *Scheduler) runDue() bool {
	s.mu.Lock()
	defer s.unlockAndNotify()
	now := s.now()
	for _, l := range s.popDue(now) {
		l.tick(now)
	}
	s.serveQueues()
	idle := s.timers.Len() == 0
	if s.closed || (idle && s.sleepLimit == MaxSleep) {
		s.running = false
		return false
	}
	if !s.keepSleepLimit {
		s.sleepLimit = min(2*s.sleepLimit, MaxSleep)
	}
	s.keepSleepLimit = false
	s.wakeAt = now.Mono + s.sleepLimit
	if !idle {
		s.wakeAt = min(s.wakeAt, s.timers.leases[0].timerEntry.key)
	}
	s.timer.Reset(s.wakeAt - now.Mono)
	return true
}

// popDue removes and returns the leases that are due. If the wall clock has jumped ahead, as after
// a suspend, it returns all leases, because any of them may have expired.
func (s *Scheduler) popDue(now clock.Instant) (due []*Lease) {
	offset := now.Wall - now.Mono
	jumped := offset-s.clockOffset > maxDrift
	s.clockOffset = offset
	for s.timers.Len() > 0 {
		if first := s.timers.leases[0]; !jumped && first.timerEntry.key > now.Mono+first.slack() {
			break
		}
		due = append(due, s.timers.popMin())
	}
	return due
}
