package fencedstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

type otherKey struct{}

func TestContextCarriesTheFence(t *testing.T) {
	t.Parallel()
	outer := fencedstore.NewContext(t.Context(), valid)
	cancelled, cancel := context.WithCancel(outer)
	cancel()
	for name, ctx := range map[string]context.Context{
		"itself":            outer,
		"cancelled child":   cancelled,
		"detached child":    context.WithoutCancel(cancelled),
		"child with values": context.WithValue(outer, otherKey{}, 1),
	} {
		if got, err := fencedstore.FromContext(ctx); err != nil || got != valid {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, valid)
		}
	}
	inner := with(func(f *fencedstore.Fence) { f.Resource = "accounts" })
	if got, err := fencedstore.FromContext(fencedstore.NewContext(outer, inner)); err != nil || got != inner {
		t.Errorf("inner: got %v, %v, want %v", got, err, inner)
	}
	if got, err := fencedstore.FromContext(outer); err != nil || got != valid {
		t.Errorf("outer after inner: got %v, %v, want %v", got, err, valid)
	}
}

func TestContextWithoutAUsableFence(t *testing.T) {
	t.Parallel()
	var none context.Context
	for name, ctx := range map[string]context.Context{"nil": none, "bare": t.Context()} {
		if got, err := fencedstore.FromContext(ctx); !errors.Is(err, fencedstore.ErrNoFence) || got != (fencedstore.Fence{}) {
			t.Errorf("%s: got %v, %v, want ErrNoFence", name, got, err)
		}
	}
	if _, err := fencedstore.FromContext(fencedstore.NewContext(t.Context(), fencedstore.Fence{})); !errors.Is(err, fencedstore.ErrInvalidFence) {
		t.Errorf("zero fence: got %v, want ErrInvalidFence", err)
	}
}

func TestNewContextPanicsOnNil(t *testing.T) {
	t.Parallel()
	defer func() {
		if recover() == nil {
			t.Error("got no panic")
		}
	}()
	var none context.Context
	fencedstore.NewContext(none, valid)
}

func TestContextTellsTheRestOfALease(t *testing.T) {
	t.Parallel()
	left := 3 * time.Second
	ctx := fencedstore.NewLeaseContext(t.Context(), valid, func() time.Duration { return left })
	if got, err := fencedstore.FromContext(ctx); err != nil || got != valid {
		t.Errorf("fence: got %v, %v, want %v", got, err, valid)
	}
	if got, known := fencedstore.Remaining(ctx); got != left || !known {
		t.Errorf("remaining: got %v, %v, want %v, true", got, known, left)
	}
	if got, _ := fencedstore.Remaining(fencedstore.NewContext(ctx, valid)); got != left {
		t.Errorf("remaining with the same fence once more: got %v, want %v", got, left)
	}
	left = 0
	if got, known := fencedstore.Remaining(ctx); got != 0 || !known {
		t.Errorf("remaining of an ended lease: got %v, %v, want 0, true", got, known)
	}
	var none context.Context
	other := valid
	other.ID++
	for name, ctx := range map[string]context.Context{
		"nil": none, "bare": t.Context(), "another fence": fencedstore.NewContext(ctx, other),
	} {
		if got, known := fencedstore.Remaining(ctx); known || got != 0 {
			t.Errorf("%s: got %v, %v, want 0, false", name, got, known)
		}
	}
}

func TestCauseIsNoVerdictOnAnotherCall(t *testing.T) {
	t.Parallel()
	plain := errors.New("enough")
	for cause, kept := range map[error]bool{plain: true, &fencedstore.StaleError{Fence: valid, Newest: 9}: false, fencedstore.ErrUnknownOutcome: false} {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(cause)
		if got := fencedstore.Cause(ctx); errors.Is(got, cause) != kept || got.Error() != cause.Error() || !errors.Is(got, fencedstore.Cause(ctx)) {
			t.Errorf("cause %v: got %v, want the same text, the same error from each call, and errors.Is(got, cause) = %v", cause, got, kept)
		}
	}
	if got := fencedstore.Cause(t.Context()); got != nil {
		t.Errorf("of a context that lives: got %v, want nil", got)
	}
}

// Printing a context calls String on its values, which must not reveal the secret Fence.Holder.
func TestPrintingAContextDoesNotShowTheHolder(t *testing.T) {
	t.Parallel()
	if got := fmt.Sprint(fencedstore.NewContext(t.Context(), valid)); strings.Contains(got, valid.Holder) {
		t.Errorf("got %s, which shows the holder", got)
	}
}

type fakeLease struct {
	left     time.Duration
	released bool
}

func (l *fakeLease) Remaining() time.Duration      { return l.left }
func (l *fakeLease) Released() bool                { return l.released }
func (l *fakeLease) Stores() []fencedstore.Claimer { return nil }

func tenure(resource string, id int64, lease fencedstore.Lease) fencedstore.Tenure {
	return fencedstore.Tenure{Fence: fencedstore.Fence{Resource: resource, ID: id, Holder: "h"}, Lease: lease}
}

// carried formats the fences of ctx as "enclosing locks | innermost locks".
func carried(ctx context.Context) string {
	inner, outer := fencedstore.Tenures(ctx)
	var b strings.Builder
	for _, t := range outer {
		fmt.Fprintf(&b, "%s%d ", t.Fence.Resource, t.Fence.ID)
	}
	b.WriteString("|")
	for _, t := range inner {
		fmt.Fprintf(&b, " %s%d", t.Fence.Resource, t.Fence.ID)
	}
	return b.String()
}

func TestContextCarriesEveryFenceOfItsCallChain(t *testing.T) {
	t.Parallel()
	a, b, c := tenure("a", 1, nil), tenure("b", 1, &fakeLease{left: time.Second}), tenure("c", 1, &fakeLease{left: time.Hour})
	first := fencedstore.NewContext(t.Context(), a.Fence)
	all := fencedstore.WithTenures(first, b, c)
	for want, ctx := range map[string]context.Context{
		"| a1":       fencedstore.WithTenures(first),
		"a1 | b1 c1": all,
		"b1 c1 | a2": fencedstore.WithTenures(all, tenure("a", 2, nil)),
		"a1 c1 | b1": fencedstore.NewContext(all, b.Fence),
		"|":          fencedstore.WithoutFences(all),
		"| c1":       fencedstore.WithTenures(fencedstore.WithoutFences(all), c),
		"a1 | c1":    fencedstore.WithTenures(fencedstore.NewContext(first, fencedstore.Fence{}), c),
	} {
		if got := carried(ctx); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if f, err := fencedstore.FromContext(all); f != c.Fence || err != nil {
		t.Errorf("FromContext: got %v, %v, want %v", f, err, c.Fence)
	}
	if left, _ := fencedstore.Remaining(all); left != time.Second {
		t.Errorf("Remaining: got %v, want the shortest lease", left)
	}
}

func TestReleasedOuterFenceIsLeftOutWhileTheInnerIsHeld(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		outer, inner fakeLease
		want         string
	}{
		{fakeLease{}, fakeLease{left: time.Second}, "a1 | b1"}, // the outer lock has expired
		{fakeLease{released: true}, fakeLease{left: time.Second}, "| b1"},
		{fakeLease{released: true}, fakeLease{released: true}, "a1 | b1"},
	} {
		ctx := fencedstore.WithTenures(fencedstore.WithTenures(t.Context(), tenure("a", 1, &c.outer)), tenure("b", 1, &c.inner))
		if got := carried(ctx); got != c.want {
			t.Errorf("%+v: got %q, want %q", c, got, c.want)
		}
	}
}
