package periodic

import (
	"testing"
	"time"
)

// wait lets c wait as Every does, until the given time.
func (w *world) wait(c *Cursor, until time.Time) {
	for w.now.Before(until) {
		w.now = w.now.Add(time.Minute)
		c.Restore(w.t.Context())
	}
}

func TestHistoryKeepsTheLengthOfTheLongestRunSinceASuccess(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	c.Failed(t.Context(), time.Hour)
	c.Failed(t.Context(), time.Second)
	if got := w.begin(w.start(daily)); got != time.Hour {
		t.Errorf("got %v after failures, want an hour", got)
	}
	w.runAll(c)
	if w.latest.Took != runLength {
		t.Errorf("got %v after a success, want %v", w.latest.Took, runLength)
	}
}

func TestRestoreKeepsTheTimeAndTheLengthOfTheRun(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 3))
	c := w.start(monthly)
	w.runAll(c)
	want := w.latest
	for date := 10; date <= 11; date++ {
		w.wait(c, jan(date, 0))
		w.wipe()
		w.wait(c, w.now.Add(recheckEvery*3/2))
		c = w.start(monthly) // it must restore the success after the next loss
		w.wantRuns(c)
		if got := c.TakeSuccess(); w.latest != want || *got != (Success{jan(1, 0), jan(1, 3)}) {
			t.Errorf("got %+v and the report %v, want %+v", w.latest, got, want)
		}
	}
	w.wantInLog(2, "is recorded again")
}

func TestRestoreKeepsALengthThatOnlyTheLedgerKnows(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	runner, waiter := w.start(daily), w.start(daily)
	w.runAll(runner)
	w.wantRuns(waiter)
	snapshot := w.latest
	w.now = jan(2, 0)
	w.runAll(runner)
	w.wantRuns(waiter)
	w.wipe()
	w.latest = snapshot
	w.wait(waiter, jan(2, 1))
	if !w.latest.Due.Equal(jan(2, 0)) || w.latest.Took != runLength {
		t.Errorf("got %+v, want the second day and a length of %v", w.latest, runLength)
	}
}

func TestRestoreKeepsANewerSuccessOfAnotherSchedule(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(monthly)
	w.runAll(c)
	w.now = jan(9, 0)
	w.wipe()
	w.runAll(w.start(daily))
	want := w.latest
	w.wait(c, jan(9, 1))
	w.wantInLog(1, "is recorded again")
	if w.latest != want {
		t.Errorf("got %+v, want %+v", w.latest, want)
	}
}

func TestRestoreGoesOnAfterAnOutage(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	w.runAll(c)
	w.wipe()
	w.err = errDown
	w.wait(c, jan(1, 1))
	w.err = nil
	w.wait(c, jan(1, 2))
	w.wantRuns(w.start(daily))
	w.wantInLog(1, "is recorded again")
}

func TestRestoreRecordsNoPeriodThatHasNotSucceeded(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	w.runAll(c)
	w.now = jan(2, 0)
	w.begin(c)
	c.MoveOn() // gives up the period
	w.wait(c, jan(2, 1))
	w.wantRuns(w.start(daily), jan(2, 0))
}

func TestRestoreRestsBeforeARun(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	w.runAll(c)
	w.now = jan(2, 0).Add(-recheckEvery / 2)
	w.requests = 0
	w.wait(c, jan(2, 1))
	if w.requests > 0 {
		t.Errorf("got %d requests, want none", w.requests)
	}
}

func TestRestoreIsCompleteAfterAStallAtAnyRequest(t *testing.T) {
	t.Parallel()
	for requests := range 4 {
		w := newWorld(t, jan(1, 0))
		c := w.start(monthly)
		w.runAll(c)
		want := w.latest
		w.wipe()
		w.failAfter = w.requests + requests
		w.err = errDown
		w.wait(c, jan(1, 1))
		w.err = nil
		w.wait(c, jan(1, 2))
		if w.latest != want {
			t.Errorf("after a stall at request %d: got %+v, want %+v", requests, w.latest, want)
		}
		w.wantRuns(w.start(monthly))
	}
}
