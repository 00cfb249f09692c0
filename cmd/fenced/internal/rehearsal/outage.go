package rehearsal

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fenced-go/fenced/cmd/fenced/internal/explain"
	"github.com/fenced-go/fenced/cmd/fenced/internal/runner"
)

var errSilent = errors.New("no answer")

// outageTracker detects and measures the outages of one subject: a server, or the jobs. An outage
// lasts from one successful attempt to the next. The tracker is safe for concurrent use.
type outageTracker struct {
	subject string
	report  func(Event)
	pauses  *pauseDetector

	mu               sync.Mutex
	lastOK           time.Time
	paused           time.Duration // this process's total pause time that was already added to lastOK
	down             bool
	cause            error           // the last error reported in this outage
	reportedRemedies map[string]bool // the remedies already printed in this outage
	count            int
	longest          time.Duration // the longest gap between two successes, even if it was not an outage
}

// observe records the result of an attempt. If the attempt ends an outage, observe returns when the
// outage began.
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
// not count as an outage. It returns when the last pause ended.
func (o *outageTracker) skipPauses() (resumed time.Time) {
	resumed, total := o.pauses.check()
	o.lastOK = o.lastOK.Add(total - o.paused)
	if o.lastOK.After(time.Now()) {
		o.lastOK = time.Now()
	}
	o.paused = total
	return resumed
}

// checkSilence starts an outage if nothing has succeeded for longer than limit. This detects
// attempts that hang instead of failing.
func (o *outageTracker) checkSilence(limit time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.skipPauses()
	if !o.down && time.Since(o.lastOK) > limit {
		o.begin(errSilent)
	}
}

// begin reports the start of an outage. During the outage, it reports an error only if its remedy is new.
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

// enoughTTL returns a TTL that outlasts an outage. At worst the outage begins when a renewal is
// due, with two thirds of the lease left, which needs a factor of 1.5. The factor 1.6 also covers
// the lease's safety margin and the delay between retries.
func enoughTTL(outage time.Duration) time.Duration {
	return (outage * 8 / 5).Truncate(time.Second) + time.Second
}

// enoughTTLForRun is a TTL with which a job of fenced run outlasts an outage.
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
	for sleep(ctx, probeEvery) {
		p.check()
	}
}

// check returns the end of this process's last pause, and the length of all its pauses. It also
// notices a pause that has only just ended.
func (p *pauseDetector) check() (resumed time.Time, total time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	// A shorter pause cannot be mistaken for a server that does not answer.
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
