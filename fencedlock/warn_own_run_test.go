package fencedlock

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// The tests in this file set the environment, so they are not parallel.
func TestCallThatMeetsItsOwnRunIsWarnedOnce(t *testing.T) {
	const name = "night billing"
	captured := captureDefaultLog(t)
	for _, nodes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			ctx := t.Context()
			d := deployment(fakeQuorum(nodes))
			wrapper := d.locker(t, Options{})
			outer, run := mustAcquire(t, wrapper, "outer").Fence(), mustAcquire(t, wrapper, name).Fence()
			t.Setenv("FENCED_FENCES", outer.String()+" "+run.String())
			wait, job := &AcquireOptions{MaxWait: time.Second}, workFor(0)
			var l *Locker
			for call, acquire := range map[string]func() error{
				"TryDo":          func() error { return l.TryDo(ctx, name, nil, job) },
				"Do":             func() error { return l.Do(ctx, name, wait, job) },
				"TryDoAny":       func() error { return l.TryDoAny(ctx, []string{name}, nil, job) },
				"DoAny":          func() error { return l.DoAny(ctx, []string{name}, wait, job) },
				"TryAcquireMany": func() error { _, err := l.TryAcquireMany(ctx, []string{"free", name}, nil); return err },
			} {
				l = d.locker(t, Options{})
				before := captured.count(ownRunWarning)
				for range 2 {
					if err := acquire(); !errors.Is(err, ErrHeld) {
						t.Errorf("%s on %d nodes: got %v, want ErrHeld", call, nodes, err)
					}
				}
				if got := captured.count(ownRunWarning) - before; got != 1 {
					t.Errorf("%s on %d nodes: got %d warnings, want 1", call, nodes, got)
				}
			}
			if captured.count(run.Holder) > 0 {
				t.Error("the log has the run's secret")
			}
		})
	}
}

func TestOtherHoldersAreNotTakenForTheOwnRun(t *testing.T) {
	captured := captureDefaultLog(t)
	synctest.Test(t, func(t *testing.T) {
		d := deployment(fakeQuorum(1))
		held := mustAcquire(t, d.locker(t, Options{}), "billing").Fence()
		for what, fences := range map[string]string{
			"no run":               "",
			"a run that has ended": fencedstore.Fence{Resource: "billing", ID: held.ID - 1, Holder: held.Holder}.String(),
			"another name":         fencedstore.Fence{Resource: "cron/billing", ID: held.ID, Holder: held.Holder}.String(),
			"a malformed fence":    ":later billing",
		} {
			t.Setenv("FENCED_FENCES", fences)
			err := d.locker(t, Options{}).TryDo(t.Context(), "billing", nil, workFor(0))
			if got := captured.count(ownRunWarning); !errors.Is(err, ErrHeld) || got != 0 {
				t.Errorf("%s: got %v and %d warnings, want ErrHeld and none", what, err, got)
			}
		}
	})
}
