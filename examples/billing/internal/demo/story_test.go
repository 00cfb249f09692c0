package demo

import "testing"

func TestFirstWorkerIsOvertakenByOneThatBilled(t *testing.T) {
	done := func(worker, billed int) event {
		return event{worker: worker, Kind: finished, Billed: billed}
	}
	for name, test := range map[string]struct {
		running int
		event   event
		want    bool
	}{
		"another billed":                     {3, done(2, 12), true},
		"another found nothing left":         {3, done(3, 0), false},
		"another billed a part":              {3, done(2, 1), true},
		"the first finished":                 {3, done(1, 12), false},
		"one of the others ended":            {2, event{worker: 2, Kind: ended}, false},
		"all others ended":                   {1, event{worker: 2, Kind: ended}, true},
		"the first tells of it when all did": {1, event{worker: 1, Kind: stalled}, false},
	} {
		s := &story{running: test.running}
		if got := s.overtaken(test.event); got != test.want {
			t.Errorf("%s: overtaken = %t, want %t", name, got, test.want)
		}
	}
}
