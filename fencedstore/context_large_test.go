package fencedstore_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func tenureSet(n int) []fencedstore.Tenure {
	set := make([]fencedstore.Tenure, n)
	for i := range set {
		set[i].Fence = fencedstore.Fence{Resource: "account/" + strconv.Itoa(i), ID: 1, Holder: "h"}
	}
	return set
}

// The test is not parallel, because it counts the allocations of the process.
func TestContextHelpersAllocateInProportionToTheSet(t *testing.T) {
	for name, use := range map[string]func(context.Context, []fencedstore.Tenure){
		"a child for each fence": func(ctx context.Context, set []fencedstore.Tenure) {
			ctx = fencedstore.WithTenures(ctx, set...)
			for _, tenure := range set {
				_ = fencedstore.NewContext(ctx, tenure.Fence)
			}
		},
		"one fence after another": func(ctx context.Context, set []fencedstore.Tenure) {
			for _, tenure := range set {
				ctx = fencedstore.NewContext(ctx, tenure.Fence) //nolint:fatcontext // the nesting is under test
			}
			_, _ = fencedstore.Tenures(ctx)
		},
	} {
		small := testenv.Allocated(func() { use(t.Context(), tenureSet(1000)) })
		large := testenv.Allocated(func() { use(t.Context(), tenureSet(10_000)) })
		if large > 30*small {
			t.Errorf("%s: got %d bytes for 1,000 fences and %d for 10,000, want linear growth", name, small, large)
		}
	}
}

type switchLease struct{ released bool }

func (*switchLease) Remaining() time.Duration { return time.Hour }

func (l *switchLease) Released() bool { return l.released }

func (*switchLease) Stores() []fencedstore.Claimer { return nil }

func TestLeaseOfFindsWhatTenuresReturns(t *testing.T) {
	t.Parallel()
	for _, n := range []int{4, 100} {
		held, released, innerLease := &switchLease{}, &switchLease{released: true}, &switchLease{}
		set := tenureSet(n)
		set[1].Lease, set[2].Lease, set[3].Lease = held, held, released
		newer := set[2].Fence
		newer.ID++
		ctx := fencedstore.WithTenures(fencedstore.WithTenures(t.Context(), set...), fencedstore.Tenure{Fence: newer, Lease: innerLease})
		for f, want := range map[fencedstore.Fence]fencedstore.Lease{
			set[0].Fence: nil, set[1].Fence: held, set[2].Fence: nil, set[3].Fence: nil, newer: innerLease, valid: nil,
		} {
			if got := fencedstore.LeaseOf(ctx, f); got != want {
				t.Errorf("%v of %d: got %p, want %p", f, n, got, want)
			}
		}
		innerLease.released = true
		if got := fencedstore.LeaseOf(ctx, set[3].Fence); got != released {
			t.Errorf("after the inner release, of %d: got %p, want %p", n, got, released)
		}
		if got := fencedstore.LeaseOf(fencedstore.WithoutFences(ctx), newer); got != nil {
			t.Errorf("without fences: got %p, want nil", got)
		}
	}
}

func TestRevisionChangesWhenAFenceMayBeAdded(t *testing.T) {
	t.Parallel()
	lease := &switchLease{}
	ctx := fencedstore.WithTenures(fencedstore.WithTenures(t.Context(), tenureSet(2)...), fencedstore.Tenure{Fence: valid, Lease: lease})
	first := fencedstore.RevisionOf(ctx)
	if fencedstore.RevisionOf(context.WithoutCancel(ctx)) != first {
		t.Error("a child with the same fences has another revision")
	}
	if fencedstore.RevisionOf(fencedstore.WithTenures(ctx, tenureSet(3)...)) == first {
		t.Error("a further fence left the revision unchanged")
	}
	lease.released = true
	if fencedstore.RevisionOf(ctx) == first {
		t.Error("the release of the inner lock left the revision unchanged")
	}
	if got := fencedstore.RevisionOf(fencedstore.WithoutFences(ctx)); got != (fencedstore.Revision{}) {
		t.Errorf("without fences: got %v, want the zero value", got)
	}
}

func TestContextDoesNotCopyAnOversizedFence(t *testing.T) {
	huge := testenv.Oversized()
	for name, f := range map[string]fencedstore.Fence{
		"Resource": {Resource: huge, ID: 1, Holder: "h"},
		"Holder":   {Resource: "r", ID: 1, Holder: huge},
	} {
		testenv.WantRefusalWithoutCopy(t, name, fencedstore.ErrInvalidFence, func() error {
			carried, _ := fencedstore.FromContext(fencedstore.NewContext(t.Context(), f))
			return carried.Validate()
		})
	}
}
