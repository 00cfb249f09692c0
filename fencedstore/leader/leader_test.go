package leader_test

import (
	"context"
	"errors"
	"io"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

type claimFunc func(context.Context, fencedstore.Fence) error

func (c claimFunc) Claim(ctx context.Context, f fencedstore.Fence) error { return c(ctx, f) }

func leading(context.Context) (bool, error) { return true, nil }

func other(id int64) fencedstore.Fence {
	return fencedstore.Fence{Resource: "r", ID: id, Holder: "other"}
}

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func newFencer(t *testing.T, stores ...fencedstore.Claimer) *leader.Fencer {
	t.Helper()
	l, err := leader.New("r", stores, nil)
	wantErr(t, err, nil)
	return l
}

func TestFenceRisesAboveEveryStoresMark(t *testing.T) {
	t.Parallel()
	var stores []fencedstore.Claimer
	for i := range int64(8) {
		stores = append(stores, memstore.New())
		wantErr(t, stores[i].Claim(t.Context(), other(1<<60+i)), nil)
	}
	f, err := newFencer(t, stores...).Claim(t.Context(), leading)
	if err != nil || f.ID != 1<<60+8 {
		t.Fatalf("Claim = %v, %v; want ID %d and no error", f, err, int64(1<<60+8))
	}
	wantErr(t, stores[0].Claim(t.Context(), other(math.MaxInt64)), nil)
	_, err = newFencer(t, stores[0]).Claim(t.Context(), leading)
	wantErr(t, err, fencedstore.ErrFenceReused)
}

// Leader A confirms that it leads, but B takes over before A claims. A must get ErrDeposed, even if
// clock skew gives B the lower fence.
func TestDeposedLeaderGetsNoFence(t *testing.T) {
	t.Parallel()
	for skew, successorGets := range map[time.Duration]error{0: nil, -time.Hour: fencedstore.ErrStale} {
		store := memstore.New()
		var successor fencedstore.Fence
		_, err := newFencer(t, store).Claim(t.Context(), func(ctx context.Context) (bool, error) {
			if successor.ID != 0 {
				return false, nil
			}
			successor = other(time.Now().Add(skew).UnixMicro())
			return true, store.Claim(ctx, successor)
		})
		wantErr(t, err, leader.ErrDeposed)
		wantErr(t, store.Write(t.Context(), successor, "k", nil), successorGets)
	}
}

func TestDoRestartsADisplacedLeader(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		lateClaims, runs int
		want             error
	}{{0, 1, nil}, {1, 2, nil}, {99, 4, fencedstore.ErrStale}} {
		store, runs := memstore.New(), 0
		wantErr(t, newFencer(t, store).Do(t.Context(), leading, func(ctx context.Context, _ fencedstore.Fence) error {
			f, _ := fencedstore.FromContext(ctx)
			runs++
			if runs <= c.lateClaims {
				wantErr(t, store.Claim(ctx, other(f.ID+1e9)), nil)
			}
			return store.Write(ctx, f, "k", nil)
		}), c.want)
		if runs != c.runs {
			t.Errorf("got %d runs, want %d", runs, c.runs)
		}
	}
}

func TestDoRepeatsForNoOtherError(t *testing.T) {
	t.Parallel()
	for i := range 4 {
		var result error
		err := newFencer(t, memstore.New()).Do(t.Context(), leading, func(_ context.Context, f fencedstore.Fence) error {
			wantErr(t, result, nil)
			result = []error{
				io.EOF, &fencedstore.NotClaimedError{Fence: f}, &fencedstore.StaleError{Fence: other(1), Newest: f.ID},
				&fencedstore.UnknownOutcomeError{Err: &fencedstore.FenceReusedError{Fence: f}},
			}[i]
			return result
		})
		wantErr(t, err, result)
	}
}

func TestClaimRetriesUnknownOutcomesWithinItsTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tries, began := 0, time.Now()
		_, err := newFencer(t, claimFunc(func(ctx context.Context, _ fencedstore.Fence) error {
			if left, _ := fencedstore.Remaining(ctx); left <= 0 {
				t.Error("the claim has no lease, and could not evict")
			}
			tries++
			if tries == 3 {
				<-ctx.Done()
			}
			return fencedstore.ErrUnknownOutcome
		})).Claim(t.Context(), leading)
		wantErr(t, err, context.DeadlineExceeded)
		if took := time.Since(began); tries != 3 || took != leader.DefaultClaimTimeout {
			t.Errorf("got %d tries in %v, want 3 in %v", tries, took, leader.DefaultClaimTimeout)
		}
	})
}

func TestBadInputAndElectorErrorsClaimNothing(t *testing.T) {
	t.Parallel()
	stores := []fencedstore.Claimer{memstore.New()}
	errOf := func(_ any, err error) error { return err }
	l := newFencer(t, stores...)
	for _, err := range []error{
		errOf(leader.New("", stores, nil)), errOf(leader.New("r", nil, nil)), errOf(leader.New("r", []fencedstore.Claimer{nil}, nil)),
		errOf(leader.New("r", stores, &leader.Options{ClaimTimeout: -1})), errOf(l.Claim(t.Context(), nil)), l.Do(t.Context(), leading, nil),
	} {
		wantErr(t, err, fencedstore.ErrInvalidArgument)
	}
	synctest.Test(t, func(t *testing.T) {
		wantErr(t, errOf(l.Claim(t.Context(), func(context.Context) (bool, error) { return true, io.EOF })), io.EOF)
	})
	wantErr(t, stores[0].Claim(t.Context(), other(1)), nil)
}
