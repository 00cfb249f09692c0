package waitqueue

import (
	"math"
	"sync"
	"time"
)

const (
	// maxLoads bounds the memory of Margins.
	maxLoads = 4096
	// loadTimeouts is how long a name's load is remembered after its last long wait, in timeouts of
	// that call.
	loadTimeouts = 5
	// averagedHolds is roughly how many holders make up the usual hold time.
	averagedHolds = 8
)

// Margins keep an overloaded lock from going to calls that have no time left for their work. A call
// is late once it has waited for half of its timeout, and has less than its name's margin left. Late
// calls give way to the others.
//
// A name has no margin until two holders in a row have waited that long, and then missed their
// deadlines. One miss proves nothing, because that job may have been unusually long. The margin is
// then one and a half times the usual hold time, and ends some time after the last long wait.
//
// The zero value is ready, and safe for concurrent use.
type Margins struct {
	mu     sync.Mutex // a leaf: Queues and Slots call Limit's methods under their own mutexes
	byName map[string]load
}

// load describes the recent holders of a name for which calls wait long.
type load struct {
	usualHold  time.Duration // a moving average; zero until a holder has finished in time
	lastMissed bool
	overloaded bool
	expiry     time.Time
}

func (l *load) addHolder(held time.Duration, missed bool) {
	if missed && l.lastMissed {
		l.overloaded = true
	}
	l.lastMissed = missed
	// A deadline cuts the work short, so a miss shows only the least time that the work needs.
	switch {
	case l.usualHold == 0 && !missed:
		l.usualHold = held
	case l.usualHold > 0 && (!missed || held > l.usualHold):
		l.usualHold += (held - l.usualHold) / averagedHolds
	}
}

func (ms *Margins) size(name string) time.Duration {
	ms.mu.Lock()
	l := ms.byName[name]
	ms.mu.Unlock()
	switch {
	case !l.overloaded || time.Now().After(l.expiry):
		return 0
	case l.usualHold == 0:
		return math.MaxInt64
	}
	return l.usualHold * 3 / 2
}

// ReportHolder records that the call has waited for its lock, and has then held it for the given
// time. workDeadline is the deadline of the work, which need not be that of the wait.
func (l Limit) ReportHolder(held time.Duration, workDeadline time.Time) {
	ms := l.margins
	if ms == nil {
		return
	}
	now := time.Now()
	left := l.deadline.Sub(now)
	waitedLong := left+held < l.timeout/2
	missed := waitedLong && left <= 0 && workDeadline.Equal(l.deadline)

	ms.mu.Lock()
	defer ms.mu.Unlock()
	state := ms.byName[l.name]
	if now.After(state.expiry) {
		delete(ms.byName, l.name)
		if !waitedLong {
			return
		}
		if ms.byName == nil || len(ms.byName) == maxLoads {
			ms.byName = make(map[string]load)
		}
		state = load{}
	}
	state.addHolder(min(held, l.timeout), missed)
	if waitedLong {
		state.expiry = now.Add(loadTimeouts * l.timeout)
	}
	ms.byName[l.name] = state
}
