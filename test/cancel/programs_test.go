package cancel_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/fenced-go/fenced/fencedstore"
)

// cancelAtInsert calls cancel while the insert of key is on its way.
func (w *way) cancelAtInsert(key string, cancel func()) {
	w.proxy.OnRequest(func(request []byte) {
		if bytes.Contains(request, []byte(key)) {
			cancel()
			hold()
		}
	})
}

func TestHandlerRecordsThatItsClientHasLeft(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	w := d.execOn(d.pool())
	request, leave := context.WithCancel(t.Context())
	defer leave()
	w.cancelAtInsert("payment", leave)
	err := w.locker.Do(request, "account", nil, func(ctx context.Context, f fencedstore.Fence) error {
		must(t, w.write(ctx, f, "payment"))
		if err := w.write(ctx, f, "receipt"); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
		return w.write(context.WithoutCancel(ctx), f, "failure")
	})
	if err != nil || !w.isWritten("payment") || w.isWritten("receipt") || !w.isWritten("failure") {
		t.Errorf("got %v, want nil, the payment and the record of the failure", err)
	}
}

func TestBadItemOfAnErrgroupLeavesTheLock(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	w := d.execOn(d.pool())
	errBad := errors.New("bad item")
	inFlight, notice := context.WithCancel(t.Context())
	defer notice()
	w.cancelAtInsert("good", notice)
	must(t, w.locker.Do(t.Context(), "import", nil, func(ctx context.Context, f fencedstore.Fence) error {
		group, groupCtx := errgroup.WithContext(ctx)
		group.Go(func() error { return w.write(groupCtx, f, "good") })
		group.Go(func() error {
			<-inFlight.Done()
			return errBad
		})
		if err := group.Wait(); !errors.Is(err, errBad) {
			t.Errorf("got %v, want the bad item's error", err)
		}
		return w.write(ctx, f, "summary")
	}))
}

func TestLeaderPassesOverALockedRow(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	w := d.execOn(d.pool())
	defer w.block("locked")()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, w.locker.Elect(ctx, "leader", nil, func(ctx context.Context, f fencedstore.Fence) error {
		task, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		defer cancel()
		if err := w.write(task, f, "locked"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want context.DeadlineExceeded", err)
		}
		return w.write(ctx, f, "next")
	}))
}
