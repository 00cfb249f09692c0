package leader_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

// world mocks both the leader election and the store. Its fail function can fail any request.
type world struct {
	store    *memstore.Store
	fail     func(request int) error
	requests int
}

func (w *world) request() error {
	w.requests++
	return w.fail(w.requests)
}

func (w *world) confirm(context.Context) (bool, error) {
	err := w.request()
	return err == nil, err
}

func (w *world) Claim(ctx context.Context, f fencedstore.Fence) error {
	if err := w.request(); err != nil {
		return err
	}
	return w.store.Claim(ctx, f)
}

func never(int) error { return nil }

func TestDoOutlastsAnOutageThatBeginsAtAnyRequest(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{io.EOF, context.DeadlineExceeded, fencedstore.ErrUnknownOutcome} {
		for _, outage := range []time.Duration{time.Nanosecond, 30 * time.Second} {
			for at := 1; at <= 8; at++ {
				synctest.Test(t, func(t *testing.T) {
					var end time.Time
					w, runs := &world{store: memstore.New(), fail: func(request int) error {
						if request == at {
							end = time.Now().Add(outage)
						}
						if time.Now().Before(end) {
							return failure
						}
						return nil
					}}, 0
					err := newFencer(t, w).Do(t.Context(), w.confirm, func(ctx context.Context, f fencedstore.Fence) error {
						runs++
						// Wipe the store on the first run, so that the outage can also hit a second
						// claim.
						if runs == 1 {
							w.store = memstore.New()
						}
						return w.store.Write(ctx, f, "k", nil)
					})
					if err != nil || runs != 2 || end.IsZero() || w.requests > 120 {
						t.Errorf("%v for %v from request %d: got %v after %d runs and %d requests, outage begun: %v; want nil after 2 runs, at most 120 requests and an outage",
							failure, outage, at, err, runs, w.requests, !end.IsZero())
					}
				})
			}
		}
	}
}

func TestLastingFailureIsReportedAtTheTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		tries, began := 0, time.Now()
		_, err := newFencer(t, claimFunc(func(ctx context.Context, _ fencedstore.Fence) error {
			tries++
			if tries < 10 {
				return io.EOF
			}
			<-ctx.Done() // the last try times out, which must not hide the earlier io.EOF
			return ctx.Err()
		})).Claim(t.Context(), leading)
		wantErr(t, err, io.EOF)
		wantErr(t, err, context.DeadlineExceeded)
		if took := time.Since(began); took != leader.DefaultClaimTimeout {
			t.Errorf("took %v", took)
		}
	})
}

func TestRetriesEndAtOnceWhenTheyCannotHelp(t *testing.T) {
	t.Parallel()
	for _, want := range []error{leader.ErrDeposed, fencedstore.ErrInvalidArgument, fencedstore.ErrInvalidFence, remote.ErrForbidden, context.Canceled} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			claims := 0
			_, err := newFencer(t, claimFunc(func(context.Context, fencedstore.Fence) error {
				claims++
				switch {
				case errors.Is(want, context.Canceled):
					cancel()
				case !errors.Is(want, leader.ErrDeposed):
					return want
				}
				return io.EOF
			})).Claim(ctx, func(context.Context) (bool, error) { return claims == 0 || !errors.Is(want, leader.ErrDeposed), nil })
			wantErr(t, err, want)
			if claims != 1 {
				t.Errorf("%v: got %d claims, want 1", want, claims)
			}
		})
	}
}

func TestFenceAfterALostClaimExceedsTheLostOne(t *testing.T) {
	t.Parallel()
	w, intact := &world{store: memstore.New(), fail: never}, memstore.New()
	for _, stores := range [][]fencedstore.Claimer{{w}, {intact, w}, {w, intact}} {
		w.store = memstore.New()
		// The leader must outbid this claim, so its first fence ID is far ahead of the clock.
		wantErr(t, w.store.Claim(t.Context(), other(1<<60)), nil)
		var ids []int64
		// witness sees every claim, even one that the stores then refuse.
		witness := claimFunc(func(_ context.Context, f fencedstore.Fence) error {
			if len(ids) > 0 && f.ID < ids[0] {
				t.Errorf("fence %d is claimed after %d", f.ID, ids[0])
			}
			return nil
		})
		wantErr(t, newFencer(t, slices.Insert(stores, 0, fencedstore.Claimer(witness))...).Do(t.Context(), leading, func(ctx context.Context, f fencedstore.Fence) error {
			if ids = append(ids, f.ID); len(ids) == 1 {
				w.store = memstore.New()
			}
			return w.store.Write(ctx, f, "k", nil)
		}), nil)
		if len(ids) != 2 || ids[1] <= ids[0] {
			t.Errorf("got the fences %v, want two that rise", ids)
		}
	}
}

func TestDeposedLeaderLeavesALostClaimAlone(t *testing.T) {
	t.Parallel()
	w, runs := &world{store: memstore.New(), fail: never}, 0
	err := newFencer(t, w).Do(t.Context(), func(context.Context) (bool, error) { return runs == 0, nil },
		func(ctx context.Context, f fencedstore.Fence) error {
			runs++
			w.store = memstore.New()
			return w.store.Write(ctx, f, "k", nil)
		})
	wantErr(t, err, leader.ErrDeposed)
	wantErr(t, err, fencedstore.ErrNotClaimed)
	wantErr(t, w.store.Claim(t.Context(), other(1)), nil)
}

func TestWriteToAnUnlistedStoreIsNotRepeated(t *testing.T) {
	t.Parallel()
	listed, runs := memstore.New(), 0
	var fence fencedstore.Fence
	wantErr(t, newFencer(t, listed).Do(t.Context(), leading, func(ctx context.Context, f fencedstore.Fence) error {
		runs, fence = runs+1, f
		return memstore.New().Write(ctx, f, "k", nil)
	}), fencedstore.ErrNotClaimed)
	wantErr(t, listed.Write(t.Context(), fence, "k", nil), nil)
	if runs != 1 {
		t.Errorf("got %d runs, want 1", runs)
	}
}

func TestNilContextAndNilStoreAreInvalid(t *testing.T) {
	t.Parallel()
	var none context.Context
	w := &world{store: memstore.New(), fail: never}
	_, err := leader.New("r", []fencedstore.Claimer{(*memstore.Store)(nil)}, nil)
	wantErr(t, err, fencedstore.ErrInvalidArgument)
	_, err = newFencer(t, w).Claim(none, w.confirm)
	wantErr(t, err, fencedstore.ErrInvalidArgument)
	wantErr(t, newFencer(t, w).Do(none, w.confirm, func(context.Context, fencedstore.Fence) error { return nil }), fencedstore.ErrInvalidArgument)
	if w.requests != 0 {
		t.Errorf("got %d requests, want none", w.requests)
	}
}

// Each cancelable child of ctx stays in memory until ctx ends, which may be the whole time as leader.
// So the runs must share one.
func TestRunsOfOneLeadershipShareOneCancelableContext(t *testing.T) {
	t.Parallel()
	w := &world{store: memstore.New(), fail: never}
	fencer := newFencer(t, w)
	var done []<-chan struct{}
	run := func(ctx context.Context, f fencedstore.Fence) error {
		done = append(done, ctx.Done())
		if len(done) == 1 {
			w.store = memstore.New()
		}
		return w.store.Write(ctx, f, "k", nil)
	}
	wantErr(t, fencer.Do(t.Context(), w.confirm, run), nil)
	wantErr(t, fencer.Do(t.Context(), w.confirm, run), nil)
	if len(done) != 3 || done[1] != done[0] || done[2] != done[0] {
		t.Errorf("got %v, want one channel for a refused run and two others", done)
	}
}
