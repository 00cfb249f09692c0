package rehearsal

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

var errSilent = errors.New("no answer")

// outages finds the gaps between the successes of one subject. It is safe for concurrent use.
type outages struct {
	subject string
	report  func(Event)

	mu      sync.Mutex
	lastOK  time.Time
	down    bool
	count   int
	longest time.Duration // also of gaps that were too short for an outage
}

// observe takes the result of an attempt, and reports whether that has ended an outage.
func (o *outages) observe(err error) (recovered bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if err != nil {
		o.begin(err)
		return false
	}
	gap := time.Since(o.lastOK)
	if recovered = o.down; recovered {
		o.report(Event{
			Name: "recovery", Outcome: Info, Subject: o.subject, Text: fmt.Sprintf("%s: working again after %v", o.subject, rounded(gap)),
			TookMS: rounded(gap).Milliseconds(),
		})
	}
	o.lastOK, o.down, o.longest = time.Now(), false, max(o.longest, gap)
	return recovered
}

// checkSilence notices an outage while an attempt still waits.
func (o *outages) checkSilence(patience time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.lastOK) > patience {
		o.begin(errSilent)
	}
}

func (o *outages) begin(err error) {
	if !o.down {
		o.down = true
		o.count++
		o.report(Event{
			Name: "outage", Outcome: Info, Subject: o.subject,
			Text: fmt.Sprintf("%s: last worked %v ago: %v", o.subject, rounded(time.Since(o.lastOK)), err),
		})
	}
}

// totals includes an outage that has not ended.
func (o *outages) totals() (count int, longest time.Duration, down bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.down {
		return o.count, max(o.longest, time.Since(o.lastOK)), true
	}
	return o.count, o.longest, false
}

// enoughTTL is a TTL that outlasts an outage. At worst the outage begins when a renewal is due, and
// two thirds of the lease are left. The rest is for the lease's margin and the pause between retries.
func enoughTTL(outage time.Duration) time.Duration {
	return (outage * 8 / 5).Truncate(time.Second) + time.Second
}
