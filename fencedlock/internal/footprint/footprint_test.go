package footprint

import "testing"

func TestWhatAHolderLeavesBehind(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		events  []Event
		want    State
		release bool
	}{
		{"nothing sent", nil, Nothing, false},
		{"refused", []Event{OnRefusal}, Nothing, false},
		{"reply lost", []Event{OnMaybeGranted}, MaybeLocked, true},
		{"reply lost, then refused", []Event{OnMaybeGranted, OnRefusal}, Nothing, false},
		{"reply lost, then queued", []Event{OnMaybeGranted, OnEnqueue}, QueuedOrLocked, true},
		{"reply lost, and no place to pass on", []Event{OnMaybeGranted, OnPlaceTakenOver}, MaybeLocked, true},
		{"granted", []Event{OnMaybeGranted, OnStart}, Locked, true},
		{"inherited from a local holder", []Event{OnStart}, Locked, true},
		{"queued", []Event{OnRefusal, OnEnqueue, OnRefusal, OnEnqueue}, Queued, false},
		{"queued, reply lost, then refused", []Event{OnEnqueue, OnMaybeGranted, OnRefusal}, QueuedOrLocked, true},
		{"granted from the queue", []Event{OnEnqueue, OnMaybeGranted, OnStart}, Locked, true},
		{"place passed on", []Event{OnEnqueue, OnPlaceTakenOver}, Nothing, false},
		{"place passed on with a lost reply", []Event{OnEnqueue, OnMaybeGranted, OnPlaceTakenOver}, Nothing, false},
		{"new fence refused", []Event{OnStart, OnRefusal}, Locked, true},
	} {
		var s State
		for _, e := range c.events {
			s.Apply(e)
		}
		if s != c.want || s.MayHaveLock() != c.release {
			t.Errorf("%s: got state %d and release %t, want %d and %t", c.name, s, s.MayHaveLock(), c.want, c.release)
		}
	}
}

// If MayHaveLock wrongly turns false, a failed acquire leaves its lock in Redis. This test catches
// gaps in the transitions table, which would have that effect.
func TestOnlyProofForgetsALock(t *testing.T) {
	t.Parallel()
	for from := range State(len(transitions)) {
		for e := range numEvents {
			to := from
			to.Apply(e)
			refused := from == MaybeLocked && e == OnRefusal
			passedOn := from == QueuedOrLocked && e == OnPlaceTakenOver
			mayHave := from.MayHaveLock() || e == OnMaybeGranted || e == OnStart
			want := mayHave && !refused && !passedOn
			if to.MayHaveLock() != want {
				t.Errorf("state %d, event %d: got state %d, want MayHaveLock %t", from, e, to, want)
			}
		}
	}
}
