package rehearsal

import (
	"strings"
	"testing"
	"time"
)

func TestTTLMustAlsoSuitAJobOfRun(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		outage, ttl time.Duration
		outcome     Outcome
		remedy      string
	}{
		// The manual asks for twice the outage, and for a job 2 × (outage + --kill-after).
		{9 * time.Second, 30 * time.Second, Passed, ""},
		{12 * time.Second, 30 * time.Second, Warning, "--ttl of fenced run to 36s"},
		{12 * time.Second, 36 * time.Second, Passed, ""},
		{17 * time.Second, 30 * time.Second, Warning, "your services to 35s"},
	} {
		w := &watch{rehearsal: &rehearsal{}, monitors: []*monitor{{outageTracker: &outageTracker{count: 1, longest: c.outage}, canary: &canary{}}}}
		w.Lock.TTL = c.ttl
		if got := w.ttlVerdict(); got.Outcome != c.outcome || !strings.Contains(got.Remedy, c.remedy) {
			t.Errorf("an outage of %v with a TTL of %v: got %+v, want the outcome %v and a remedy that contains %q",
				c.outage, c.ttl, got, c.outcome, c.remedy)
		}
	}
}
