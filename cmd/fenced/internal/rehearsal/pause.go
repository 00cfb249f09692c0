package rehearsal

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// pauses finds the times in which this process did not run. They say nothing about the servers.
// It is safe for concurrent use.
type pauses struct {
	report func(Event)

	mu      sync.Mutex
	lastRan time.Time
	resumed time.Time // the end of the last pause
	total   time.Duration
}

func (p *pauses) run(ctx context.Context) {
	for sleep(ctx, probeEvery) {
		p.check()
	}
}

// check also notices a pause that has only just ended.
func (p *pauses) check() (resumed time.Time, total time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	// A shorter gap cannot pass for a silence.
	if gap := now.Sub(p.lastRan); gap > minPatience-jobEvery {
		p.resumed, p.total = now, p.total+gap
		p.report(Event{
			Name: "paused", Outcome: Info, Text: fmt.Sprintf("this command did not run for %v, which counts as no outage", rounded(gap)),
			TookMS: rounded(gap).Milliseconds(),
		})
	}
	p.lastRan = now
	return p.resumed, p.total
}
