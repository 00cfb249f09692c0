package fencedlock

import (
	"context"
	"testing"
	"time"
)

func TestSetGoesOnAtOnceAfterAnOutageLongerThanTheTTL(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		var firstAnswer time.Time
		l := d.locker(t, Options{Hooks: &Hooks{Answered: func(_ context.Context, resource string) {
			if resource == "a" && firstAnswer.IsZero() {
				firstAnswer = time.Now()
			}
		}}})
		if err := l.Do(t.Context(), "r", nil, noWork); err != nil {
			t.Fatal(err)
		}
		d.fault(hang)
		time.AfterFunc(2*DefaultTTL, func() { d.fault(nil) })
		err := l.DoMany(t.Context(), []string{"a", "b"}, nil, noWorkOnSet)
		if idle := time.Since(firstAnswer); err != nil || idle > 0 {
			t.Errorf("got %v, %v after Redis had answered; want nil at once", err, idle)
		}
	})
}
