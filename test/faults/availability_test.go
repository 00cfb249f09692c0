package faults_test

import (
	"testing"
	"time"

	"github.com/fenced-go/fenced/test/faults"
)

func TestRenewableForCountsOnlyUnbrokenStretches(t *testing.T) {
	t.Parallel()
	at := func(second int) time.Time { return time.Unix(int64(second), 0) }
	// Each character is one second: '+' is a successful probe, '-' a failed one, and ' ' none. want
	// is the time from first to last '+' in the longest unbroken run, within seconds 1 to 8.
	for line, want := range map[string]int{"": 0, "----------": 0, "++++++++++": 7, "+++-++++--": 3, "+++ +++ ++": 2, "-+-+-+-+-+": 0} {
		var probes []faults.Probe
		for i, c := range line {
			if c != ' ' {
				probes = append(probes, faults.Probe{At: at(i), Renewable: c == '+'})
			}
		}
		if got := faults.RenewableFor(probes, at(1), at(8)); got != time.Duration(want)*time.Second {
			t.Errorf("%q: got %v, want %d s", line, got, want)
		}
	}
}
