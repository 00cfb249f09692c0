package fencedlock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// callsFor returns the calls that lock name, with default options.
func callsFor(l *Locker, name string) map[string]func(context.Context) error {
	return map[string]func(context.Context) error{
		"TryDo":     func(ctx context.Context) error { return l.TryDo(ctx, name, nil, noWork) },
		"Do":        func(ctx context.Context) error { return l.Do(ctx, name, nil, noWork) },
		"Elect":     func(ctx context.Context) error { return l.Elect(ctx, name, nil, noWork) },
		"TryDoAny":  func(ctx context.Context) error { return l.TryDoAny(ctx, []string{name}, nil, noWork) },
		"DoAny":     func(ctx context.Context) error { return l.DoAny(ctx, []string{"free", name}, nil, noWork) },
		"TryDoMany": func(ctx context.Context) error { return l.TryDoMany(ctx, []string{"free", name}, nil, noWorkOnSet) },
		"DoMany":    func(ctx context.Context) error { return l.DoMany(ctx, []string{"free", name}, nil, noWorkOnSet) },
		"TryAcquire": func(ctx context.Context) error {
			_, err := l.TryAcquire(ctx, name, nil)
			return err
		},
	}
}

func wantReentrant(t *testing.T, call string, err error, own fencedstore.Fence) {
	t.Helper()
	reentrant, ok := errors.AsType[*ReentrantError](err)
	if !ok || !errors.Is(err, ErrReentrant) || errors.Is(err, ErrHeld) || reentrant.Fence != own {
		t.Fatalf("%s: got %v, want only ErrReentrant for %v", call, err, own)
	}
	if strings.Contains(err.Error(), own.Holder) {
		t.Errorf("%s: the error has the holder's secret", call)
	}
	if strings.Contains(err.Error(), "Tx") {
		t.Errorf("%s: got %v, whose advice is for DoTx", call, err)
	}
}

func TestCallUnderItsOwnLockIsRefused(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) { //nolint:thelper // it is the test
		l := d.locker(t, Options{})
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			for _, inner := range []*Locker{l, d.locker(t, Options{})} {
				for call, acquire := range callsFor(inner, "r") {
					wantReentrant(t, call, acquire(ctx), f)
				}
			}
			if err := l.TryDo(fencedstore.WithoutFences(ctx), "r", nil, noWork); !errors.Is(err, ErrHeld) {
				t.Errorf("without fences: got %v, want ErrHeld", err)
			}
			return l.TryDoAny(ctx, []string{"r", "s"}, nil, noWork)
		})
		if err != nil {
			t.Errorf("TryDoAny with a second slot: %v", err)
		}
	})
}

// The tests of enclosing runs set the environment, so they are not parallel.
func TestCallThatMeetsItsOwnRunIsRefused(t *testing.T) {
	const name = "night billing"
	for _, nodes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			d := deployment(fakeQuorum(nodes))
			wrapper := d.locker(t, Options{})
			outer := mustAcquire(t, wrapper, "outer").Fence()
			run := mustAcquire(t, wrapper, name).Fence()
			t.Setenv("FENCED_FENCES", outer.String()+" "+run.String())
			for call, acquire := range callsFor(d.locker(t, Options{}), name) {
				wantReentrant(t, call, acquire(t.Context()), run)
			}
		})
	}
}

func TestOtherHoldersAreNotTakenForTheOwnRun(t *testing.T) {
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
			if err := d.locker(t, Options{}).TryDo(t.Context(), "billing", nil, noWork); !errors.Is(err, ErrHeld) {
				t.Errorf("%s: got %v, want ErrHeld", what, err)
			}
		}
		t.Setenv("FENCED_FENCES", held.String())
		if err := deployment(fakeQuorum(1)).locker(t, Options{}).TryDo(t.Context(), "billing", nil, noWork); err != nil {
			t.Errorf("a run on another Redis: %v", err)
		}
	})
}

// A daemon inherits the fence of a run that has ended, and whose lock is only kept.
func TestKeptLockIsNotTakenForTheOwnRun(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			d := deployment(fakeQuorum(nodes))
			err := d.locker(t, Options{}).Do(t.Context(), "billing", &AcquireOptions{KeepFor: time.Hour}, func(_ context.Context, f fencedstore.Fence) error {
				t.Setenv("FENCED_FENCES", f.String())
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if err := d.locker(t, Options{}).TryDo(t.Context(), "billing", nil, noWork); !errors.Is(err, ErrHeld) {
				t.Errorf("%d nodes: got %v, want ErrHeld", nodes, err)
			}
		})
	}
}
