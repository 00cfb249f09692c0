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

// outageTracker finds the gaps between the successes of one subject. It is safe for concurrent use.
type outageTracker struct {
	subject string
	report  func(Event)
	pauses  *pauseDetector

	mu               sync.Mutex
	lastOK           time.Time
	paused           time.Duration // by which lastOK has been moved
	down             bool
	cause            error           // the last one that was reported in this outage
	reportedRemedies map[string]bool // the remedies of the causes that were
	count            int
	longest          time.Duration // also of gaps that were too short for an outage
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

// skipPauses takes the pauses of this process out of the current gap, and returns the end of the last.
func (o *outageTracker) skipPauses() (resumed time.Time) {
	resumed, total := o.pauses.check()
	o.lastOK = o.lastOK.Add(total - o.paused)
	if o.lastOK.After(time.Now()) {
		o.lastOK = time.Now()
	}
	o.paused = total
	return resumed
}

// checkSilence notices an outage while an attempt still waits.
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

// remedy returns fallback unless an outage with a known cause has not ended.
func (o *outageTracker) remedy(fallback string) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return explain.Remedy(o.cause, fallback)
}

// totals includes an outage that has not ended.
func (o *outageTracker) totals() (count int, longest time.Duration, down bool) {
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

// enoughTTLForRun is a TTL with which a job of fenced run outlasts an outage.
func enoughTTLForRun(outage time.Duration) time.Duration {
	ttl := enoughTTL(outage)
	for enoughTTL(outage+runner.Reserve(ttl)) > ttl {
		ttl += time.Second
	}
	return ttl
}

// pauseDetector finds the times in which this process did not run. They say nothing about the servers.
// It is safe for concurrent use.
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
