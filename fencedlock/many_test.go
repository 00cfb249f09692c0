package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedstore"
)

type claimerFunc func(f fencedstore.Fence) error

func (c claimerFunc) Claim(_ context.Context, f fencedstore.Fence) error { return c(f) }

var errCalled = errors.New("fn was called")

func calledMany(context.Context, []fencedstore.Fence) error { return errCalled }

func TestManyRefusesBadArgumentsBeforeSendingAnything(t *testing.T) {
	t.Parallel()
	m := backendtest.NewMemory()
	l := testLocker(t, m, newSkewed(), nil)
	tooMany := make([]string, MaxResources+1)
	for i := range tooMany {
		tooMany[i] = fmt.Sprint(i)
	}
	var none context.Context
	for name, err := range map[string]error{
		"empty":    l.DoMany(t.Context(), nil, nil, calledMany),
		"too many": l.DoMany(t.Context(), tooMany, nil, calledMany),
		"bad name": l.DoMany(t.Context(), []string{"a", strings.Repeat("z", 513)}, nil, calledMany),
		"nil fn":   l.DoMany(t.Context(), []string{"a"}, nil, nil),
		"nil ctx":  l.DoMany(none, []string{"a"}, nil, calledMany),
	} {
		if !errors.Is(err, ErrInvalidArgument) || m.Count(backendtest.Acquire) != 0 {
			t.Errorf("%s: got %v after %d round trips, want ErrInvalidArgument after 0", name, err, m.Count(backendtest.Acquire))
		}
	}
}

func TestManyThatFindsOneHeldLeavesNoTrace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		if _, err := testLocker(t, m, newSkewed(), nil).Acquire(t.Context(), "c", nil); err != nil {
			t.Fatal(err)
		}
		var events []string
		l := testLocker(t, m, newSkewed(), &Options{
			Stores: []fencedstore.Claimer{claimerFunc(func(fencedstore.Fence) error { events = append(events, "claim"); return nil })},
			Hooks: &Hooks{
				AcquireFailed: func(_ context.Context, resource string, _ error) { events = append(events, resource) },
				Released:      func(context.Context, fencedstore.Fence, time.Duration) { events = append(events, "released") },
			},
		})
		names, keep := []string{"d", "c", "b", "a"}, &AcquireOptions{KeepFor: time.Hour}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for _, err := range []error{l.TryDoMany(ctx, names, keep, calledMany), l.DoMany(ctx, names, keep, calledMany)} {
			if held, ok := errors.AsType[*HeldError](err); !ok || held.Resource != "c" {
				t.Errorf("got %v, want c held", err)
			}
		}
		if got := fmt.Sprint(events); m.Live() != 1 || got != "[c c]" {
			t.Errorf("got %d locks and the events %s, want the other holder's lock and two failures", m.Live(), got)
		}
	})
}

func TestManyReleasesAllAfterAFailureOrPanic(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"claim fails", "claim panics", "fn panics"} {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			l := testLocker(t, m, newSkewed(), &Options{Stores: []fencedstore.Claimer{claimerFunc(func(f fencedstore.Fence) error {
				switch {
				case f.Resource != "b" || fault == "fn panics":
					return nil
				case fault == "claim panics":
					panic(fault)
				}
				return errors.New(fault)
			})}})
			var err error
			defer func() {
				if got := fmt.Sprint(recover(), err); !strings.Contains(got, fault) || m.Live() != 0 {
					t.Errorf("%s: got %s, and %d locks are left; want a panic or an error with %q, and 0 locks", fault, got, m.Live(), fault)
				}
			}()
			err = l.DoMany(t.Context(), []string{"a", "b", "c"}, nil, func(context.Context, []fencedstore.Fence) error { panic("fn panics") })
		})
	}
}

func TestContextOfManyEndsWhenAnyLockIsLost(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c"}
	for _, name := range names {
		synctest.Test(t, func(t *testing.T) {
			m := backendtest.NewMemory()
			err := testLocker(t, m, newSkewed(), nil).DoMany(t.Context(), names, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
				if inner, _ := fencedstore.Tenures(ctx); len(inner) != len(names) {
					t.Errorf("the context carries %v", inner)
				}
				m.Steal(name)
				<-ctx.Done()
				return context.Cause(ctx)
			})
			if lost, ok := errors.AsType[*LostError](err); !ok || lost.Fence.Resource != name || m.Live() != 1 {
				t.Errorf("got %v and %d locks, want %s lost and the others released", err, m.Live(), name)
			}
		})
	}
}

func TestWaitingForALockOfTheOwnContextIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		l := testLocker(t, m, newSkewed(), nil)
		fn := func(context.Context, fencedstore.Fence) error { return errCalled }
		k, err := l.Acquire(t.Context(), "r", nil)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := k.Context(t.Context())
		defer cancel()
		ctx, stop := context.WithTimeout(ctx, time.Minute)
		defer stop()
		for name, c := range map[string]struct{ got, want error }{
			"Do":             {l.Do(ctx, "r", nil, fn), ErrReentrant},
			"Elect":          {l.Elect(ctx, "r", nil, fn), ErrReentrant},
			"DoMany":         {l.DoMany(ctx, []string{"a", "r"}, nil, calledMany), ErrReentrant},
			"two deep":       {l.Do(ctx, "s", nil, func(ctx context.Context, _ fencedstore.Fence) error { return l.Do(ctx, "r", nil, fn) }), ErrReentrant},
			"TryDo":          {l.TryDo(ctx, "r", nil, fn), ErrReentrant},
			"another prefix": {testLocker(t, m, newSkewed(), &Options{Prefix: "other:"}).Do(ctx, "r", nil, fn), errCalled},
			"another Redis":  {testLocker(t, backendtest.NewMemory(), newSkewed(), nil).Do(ctx, "r", nil, fn), errCalled},
			"WithoutFences":  {l.Do(fencedstore.WithoutFences(ctx), "r", nil, fn), context.DeadlineExceeded},
			"after release":  {errors.Join(k.Release(ctx), l.Do(context.WithoutCancel(ctx), "r", nil, fn)), errCalled},
		} {
			if !errors.Is(c.got, c.want) {
				t.Errorf("%s: got %v, want %v", name, c.got, c.want)
			}
		}
	})
}

func TestLoggedSetListsItsFencesWithoutHolders(t *testing.T) {
	t.Parallel()
	set := &LockSet{[]*Lock{{&lockState{fence: fencedstore.Fence{Resource: "a", ID: 1, Holder: "secret"}}}}}
	var out strings.Builder
	slog.New(slog.NewJSONHandler(&out, nil)).Info("m", "set", set, "none", (*LockSet)(nil))
	if want := `"set":[{"resource":"a","id":1}],"none":[]}`; !strings.Contains(out.String(), want) {
		t.Errorf("got %s, want %s", &out, want)
	}
}
