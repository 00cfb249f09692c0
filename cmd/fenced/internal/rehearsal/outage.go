package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runner"
	"github.com/fenced-go/fenced/internal/retry"
)

var errSilent = errors.New("no answer")

// outageTracker detects and measures the outages of a server, or of the test jobs. An outage is
// measured from the last success before it to the first success after it. The tracker is safe for
// concurrent use.
type outageTracker struct {
	subject string
	report  func(Event)
	pauses  *pauseDetector

	mu               sync.Mutex
	lastOK           time.Time
	paused           time.Duration // time that this process spent suspended, as of the last skipPauses
	down             bool
	cause            error           // the last error reported in this outage
	reportedRemedies map[string]bool // reset for each outage
	count            int
	longest          time.Duration // the longest gap between two successes, even if it was not an outage
}

// observe records the result of an attempt. If the attempt ends an outage, recovered is true and
// since is the outage's start.
func (o *outageTracker) observe(began time.Time, err error) (since time.Time, recovered bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	resumed := o.skipPauses()
	if err != nil {
		if began.After(resumed) {
			o.begin(err)
		}
		return time.Time{}, false
	}
	since = o.lastOK
	gap := time.Since(o.lastOK)
	recovered = o.down
	if recovered {
		o.report(Event{
			Name: "recovery", Outcome: Info, Subject: o.subject, Text: fmt.Sprintf("%s: working again after %v", o.subject, rounded(gap)),
			TookMS: rounded(gap).Milliseconds(),
		})
	}
	o.lastOK = time.Now()
	o.down = false
	o.cause = nil
	o.longest = max(o.longest, gap)
	return since, recovered
}

// skipPauses advances lastOK by the time for which this process was paused, so that a pause does
// not count as an outage. It returns the end time of the last pause.
func (o *outageTracker) skipPauses() (resumed time.Time) {
	resumed, total := o.pauses.check()
	o.lastOK = o.lastOK.Add(total - o.paused)
	if o.lastOK.After(time.Now()) {
		o.lastOK = time.Now()
	}
	o.paused = total
	return resumed
}

// checkSilence records an outage if nothing has succeeded for longer than limit. This detects
// attempts that hang instead of failing.
func (o *outageTracker) checkSilence(limit time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.skipPauses()
	if !o.down && time.Since(o.lastOK) > limit {
		o.begin(errSilent)
	}
}

// begin records a failed attempt, and reports the start of an outage. If the outage has already
// begun, it reports err only if err calls for a remedy that was not shown yet.
func (o *outageTracker) begin(err error) {
	e := Event{Name: "cause", Outcome: Info, Subject: o.subject, Text: fmt.Sprintf("%s: %v", o.subject, err), Remedy: explain.Remedy(err, "")}
	switch {
	case !o.down:
		o.down = true
		o.reportedRemedies = map[string]bool{"": true}
		o.count++
		e.Name = "outage"
		e.Text = fmt.Sprintf("%s: last worked %v ago: %v", o.subject, rounded(time.Since(o.lastOK)), err)
	case o.reportedRemedies[e.Remedy]:
		return
	}
	o.cause = err
	o.reportedRemedies[e.Remedy] = true
	o.report(e)
}

// remedy returns the remedy for the ongoing outage. It returns fallback if there is no outage, or
// its cause is unknown.
func (o *outageTracker) remedy(fallback string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return explain.Remedy(o.cause, fallback)
}

// totals returns the number of outages and the longest gap between successes. Both include an
// ongoing outage.
func (o *outageTracker) totals() (count int, longest time.Duration, down bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.down {
		return o.count, max(o.longest, time.Since(o.lastOK)), true
	}
	return o.count, o.longest, false
}

// enoughTTL returns a TTL with which a lock survives an outage of the given length.
//
// At worst, the outage begins just before a renewal, when only two thirds of the TTL are left. The
// TTL must therefore be 1.5 times the outage.
func enoughTTL(outage time.Duration) time.Duration {
	// Use the manual's factor of 2, to also cover the lease's safety margin and the retry delay.
	return (2 * outage).Truncate(time.Second) + time.Second
}

// enoughTTLForRun returns a TTL with which a job of "fenced run" survives an outage. Such a job
// needs extra time, because it is stopped before its lease ends.
func enoughTTLForRun(outage time.Duration) time.Duration {
	ttl := enoughTTL(outage)
	for enoughTTL(outage+runner.StopMargin(ttl)) > ttl {
		ttl += time.Second
	}
	return ttl
}

// pauseDetector detects periods in which this process did not run, such as after Ctrl-Z, so that
// they are not blamed on the servers. It is safe for concurrent use.
type pauseDetector struct {
	report func(Event)

	mu      sync.Mutex
	lastRan time.Time
	resumed time.Time // the end of the last pause
	total   time.Duration
}

func (p *pauseDetector) run(ctx context.Context) {
	for retry.Wait(ctx, probeEvery) {
		p.check()
	}
}

// check detects whether this process was suspended since the previous call. It returns the time at
// which the process last resumed, and the total time spent suspended.
func (p *pauseDetector) check() (resumed time.Time, total time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	// check is called regularly, so a long gap between two calls means that this process was
	// paused. Count only a gap that is long enough to be mistaken for a server outage.
	if gap := now.Sub(p.lastRan); gap > minSilenceLimit-jobEvery {
		p.resumed = now
		p.total += gap
		p.report(Event{
			Name: "paused", Outcome: Info, Text: fmt.Sprintf("this command did not run for %v, which counts as no outage", rounded(gap)),
			TookMS: rounded(gap).Milliseconds(),
		})
	}
	p.lastRan = now
	return p.resumed, p.total
}
