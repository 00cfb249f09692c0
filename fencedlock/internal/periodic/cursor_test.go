package periodic

import (
	"errors"
	"testing"
	"time"
)

func TestCursorRunsEachPeriodOnOneReplica(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 5))
	first, second := w.start(daily), w.start(daily)
	w.wantRuns(first, jan(1, 0))
	w.wantRuns(second)
	if got := second.TakeSuccess(); got == nil || *got != (Success{jan(1, 0), jan(1, 5)}) || second.TakeSuccess() != nil {
		t.Errorf("got the success %v, want that of the first replica, once", got)
	}
	w.now = jan(2, 0)
	w.wantRuns(second, jan(2, 0))
	w.wantRuns(first)
	w.wantInLog(0, "WARN")
}

func TestCursorRunsOnlyThePreviousPeriodLate(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	w.now = jan(5, 1)
	w.wantRuns(c, jan(4, 0), jan(5, 0))
	w.wantInLog(1, `skipped periods" from=2027-01-01T00:00:00.000Z until=2027-01-04T00:00:00.000Z`)
}

func TestCursorRunsNoPeriodAfterTheNextHasBegun(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	late := w.start(daily)
	late.FailedRuns = 3
	late.Setbacks = 4
	w.now = jan(2, 1)
	w.begin(w.start(daily))
	w.wantRuns(late, jan(2, 0))
	w.wantInLog(1, "skipped periods")
	if late.FailedRuns != 0 || late.Setbacks != 0 {
		t.Errorf("got %d failed runs and %d setbacks in a new period", late.FailedRuns, late.Setbacks)
	}
}

func TestCursorWaitsOutOnlyASmallStepBackOfTheClock(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(10, 0))
	c := w.start(daily)
	w.runAll(c)
	w.now = jan(9, 0)
	w.wantRuns(c)
	w.now = jan(8, 0)
	w.wantRuns(c, jan(8, 0))
	w.wantInLog(1, "the clock was set back")
}

func TestCursorWarnsOnceOfAClockThatIsAhead(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	ahead, behind := w.start(hourly), w.start(hourly)
	behind.Now = func() time.Time { return w.now.Add(-2 * time.Minute) }
	for hour := range 3 {
		w.now = jan(1, hour)
		w.runAll(ahead)
		w.now = w.now.Add(2 * time.Minute)
		w.wantRuns(behind)
	}
	w.wantInLog(1, "ahead=2m0s")
}

func TestCursorStaysInPlaceWhileTheLedgerIsDown(t *testing.T) {
	t.Parallel()
	w := newWorld(t, jan(1, 0))
	c := w.start(daily)
	w.now = jan(5, 0)
	w.err = errDown
	if isDue, err := c.Advance(t.Context()); isDue || !errors.Is(err, errDown) || !c.Due.Equal(jan(1, 0)) {
		t.Errorf("got %v and %v at %v, want only the ledger's error", isDue, err, c.Due)
	}
	if err := w.cursor(daily).Resume(t.Context()); !errors.Is(err, errDown) {
		t.Errorf("got %v, want the ledger's error", err)
	}
}
