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
		{10 * time.Second, 30 * time.Second, Passed, ""},
		{17 * time.Second, 30 * time.Second, Warning, "--ttl of fenced run to 37s"},
		{17 * time.Second, 37 * time.Second, Passed, ""},
		{17 * time.Second, 20 * time.Second, Warning, "your services to 28s"},
	} {
		w := &watch{rehearsal: &rehearsal{}, monitors: []*monitor{{outageTracker: &outageTracker{count: 1, longest: c.outage}, canary: &canary{}}}}
		w.Lock.TTL = c.ttl
		if got := w.ttlVerdict(); got.Outcome != c.outcome || !strings.Contains(got.Remedy, c.remedy) {
			t.Errorf("an outage of %v with a TTL of %v: got %+v, want the outcome %v and a remedy that contains %q",
				c.outage, c.ttl, got, c.outcome, c.remedy)
		}
	}
}
