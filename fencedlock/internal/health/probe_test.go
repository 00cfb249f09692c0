package health

import (
	"strings"
	"testing"
)

// Hosted servers deny CONFIG, and leave fields out of INFO. The eviction check must use the fields
// that remain.
func TestFindingsSayWhatAShortInfoTells(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		info         map[string]string
		text, advice string
	}{
		"a policy without a limit": {map[string]string{"maxmemory_policy": "volatile-lru"}, "maxmemory-policy is volatile-lru", "noeviction"},
		"no eviction":              {map[string]string{"maxmemory_policy": "noeviction"}, "", ""},
		"no policy":                {map[string]string{"maxmemory": "100"}, "INFO does not show maxmemory_policy", "noeviction"},
	} {
		var r Report
		(&probe{info: c.info}).report(&r)
		var eviction Finding
		for _, f := range r.Findings {
			if strings.Contains(f.Text, "INFO are denied") {
				t.Errorf("%s: got %q, although INFO has answered", name, f.Text)
			}
			if f.Name == "eviction" {
				eviction = f
			}
		}
		if c.text == "" {
			if eviction != (Finding{}) {
				t.Errorf("%s: got %+v, want no finding", name, eviction)
			}
			continue
		}
		if eviction.Severity != Unknown || !strings.Contains(eviction.Text, c.text) || !strings.Contains(eviction.Advice, c.advice) {
			t.Errorf("%s: got %+v, want an Unknown with %q and %q", name, eviction, c.text, c.advice)
		}
	}
}
