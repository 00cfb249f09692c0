package fencedlock

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// stop is something that makes a function fail.
type stop struct {
	// happen returns the function's error. cancel cancels the caller's context.
	happen      func(ctx context.Context, d deployment, cancel func()) error
	classes     []error
	putsInDoubt bool // after a commit
}

func awaitEnd(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

var stops = map[string]stop{
	"deadline": {
		happen:  func(ctx context.Context, _ deployment, _ func()) error { return awaitEnd(ctx) },
		classes: []error{context.DeadlineExceeded}, putsInDoubt: true,
	},
	"deadline that the function rewords": {
		happen: func(ctx context.Context, _ deployment, _ func()) error {
			<-ctx.Done()
			return errJob
		},
		classes: []error{errJob}, putsInDoubt: true,
	},
	"timeout of one step": {
		happen: func(ctx context.Context, _ deployment, _ func()) error {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			return awaitEnd(ctx)
		},
		classes: []error{context.DeadlineExceeded}, putsInDoubt: true,
	},
	"loss": {
		happen: func(ctx context.Context, d deployment, _ func()) error {
			d.wipe()
			return awaitEnd(ctx)
		},
		classes: []error{ErrLost}, putsInDoubt: true,
	},
	"refusal while Redis still has the lock": {
		happen:      func(context.Context, deployment, func()) error { return fencedstore.ErrStale },
		putsInDoubt: true,
	},
	"cancellation, and then the deadline": {
		happen: func(ctx context.Context, _ deployment, cancel func()) error {
			cancel()
			pass(2 * time.Minute)
			return ctx.Err()
		},
		classes: []error{context.Canceled},
	},
	"failure of its own": {
		happen:  func(context.Context, deployment, func()) error { return errJob },
		classes: []error{errJob},
	},
}

func TestDoThatIsStoppedAfterACommit(t *testing.T) {
	t.Parallel()
	onEachMethod(t, doMethods, func(t *testing.T, d deployment, method string) {
		t.Helper()
		for name, s := range stops {
			for _, commits := range []bool{false, true} {
				t.Logf("%s, with a commit: %t", name, commits)
				d.wipe() // a failed DoTicket keeps its lock
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				err := prepareCall(t, d.locker(t, Options{}), method, nil)(ctx, func(ctx context.Context) error {
					if commits {
						_ = fencedstore.ReportWrite(ctx, nil)
					}
					return s.happen(ctx, d, cancel)
				})
				cancel()
				if commits && s.putsInDoubt {
					wantClasses(t, err, append([]error{fencedstore.ErrUnknownOutcome}, s.classes...)...)
				} else {
					wantClasses(t, err, s.classes...)
				}
			}
		}
	})
}

// lateTimer is a context whose timer has not fired yet, although its deadline may have passed.
type lateTimer struct {
	context.Context //nolint:containedctx // it is a context itself

	end time.Time
}

func (c lateTimer) Deadline() (time.Time, bool) { return c.end, true }

func TestSocketThatTimesOutBeforeItsContextCountsAsTheDeadline(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		ctx := lateTimer{t.Context(), time.Now().Add(time.Minute)}
		err := d.locker(t, Options{}).Do(ctx, "r", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			_ = fencedstore.ReportWrite(ctx, nil)
			pass(time.Minute)
			return errJob
		})
		wantClasses(t, err, errJob, fencedstore.ErrUnknownOutcome)
	})
}

func lockerWithStore(t *testing.T, d deployment) (*Locker, *memstore.Store) {
	t.Helper()
	store := memstore.New()
	return d.locker(t, Options{Stores: []fencedstore.Claimer{store}}), store
}

func TestCommitWithAnyFenceOfASetCounts(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, store := lockerWithStore(t, d)
		for i := range 2 {
			err := l.DoMany(expiringIn(t, time.Minute), []string{"r", "s"}, nil, func(ctx context.Context, fences []fencedstore.Fence) error {
				err := store.Write(t.Context(), fences[i], "key", []byte("value"))
				return errors.Join(err, awaitEnd(ctx))
			})
			wantClasses(t, err, context.DeadlineExceeded, fencedstore.ErrUnknownOutcome)
		}
	})
}

func TestCommitAfterTheLossCounts(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, store := lockerWithStore(t, d)
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			d.wipe()
			pass(time.Hour)
			return errors.Join(store.Write(t.Context(), f, "key", []byte("value")), ctx.Err())
		})
		wantClasses(t, err, ErrLost, fencedstore.ErrUnknownOutcome)
	})
}

func TestCommitBeforeAnInnerLockIsNotThatOfTheInnerLock(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l := d.locker(t, Options{})
		err := l.Do(expiringIn(t, time.Minute), "outer", nil, func(ctx context.Context, _ fencedstore.Fence) error {
			_ = fencedstore.ReportWrite(ctx, nil)
			err := l.Do(ctx, "inner", nil, withFences[fencedstore.Fence](awaitEnd))
			wantClasses(t, err, context.DeadlineExceeded)
			return err
		})
		wantClasses(t, err, context.DeadlineExceeded, fencedstore.ErrUnknownOutcome)
	})
}

func TestBatchThatIsRefusedHalfwayIsRefusedAndUnknown(t *testing.T) {
	t.Parallel()
	onEachBackend(t, func(t *testing.T, d deployment) {
		t.Helper()
		l, store := lockerWithStore(t, d)
		err := l.Do(t.Context(), "r", nil, func(ctx context.Context, f fencedstore.Fence) error {
			first := store.Write(ctx, f, "first", []byte("value"))
			d.wipe()
			successor := l.Do(t.Context(), "r", nil, noWork)
			if err := errors.Join(first, successor); err != nil {
				t.Fatal(err)
			}
			return store.Write(context.WithoutCancel(ctx), f, "second", []byte("value"))
		})
		wantClasses(t, err, ErrLost, fencedstore.ErrUnknownOutcome)
		if !fencedstore.IsRefused(err) {
			t.Errorf("got %v, want a refusal", err)
		}
		if err := fmt.Errorf("%w; %w", err, &fencedstore.UnknownOutcomeError{Op: "write"}); fencedstore.IsRefused(err) {
			t.Errorf("%q is a refusal, although a write may take effect late", err)
		}
	})
}
