package cancel_test

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
	"github.com/fenced-go/fenced/fencedstore/memstore"
)

// expiring is a context whose cancellation looks like its deadline, so that a test can choose the moment.
type expiring struct {
	context.Context //nolint:containedctx // it is a context itself
}

func (c expiring) Err() error {
	if c.Context.Err() != nil {
		return context.DeadlineExceeded
	}
	return nil
}

var errReadBack = errors.New("the new state cannot be read")

// wantCommitNoticed lets the deadline of Do pass after its function has written, and also without a write.
func (w *way) wantCommitNoticed(t *testing.T, write writeFunc) {
	t.Helper()
	for _, writes := range []bool{true, false} {
		key := rand.Text()
		if w.prepare != nil {
			w.prepare(key)
		}
		ctx, expire := context.WithCancel(t.Context())
		err := w.locker.Do(expiring{ctx}, key, nil, func(ctx context.Context, f fencedstore.Fence) error {
			if writes {
				must(t, write(ctx, f, key))
			}
			expire()
			return errReadBack
		})
		expire()
		if !errors.Is(err, errReadBack) || errors.Is(err, fencedstore.ErrUnknownOutcome) != writes {
			t.Errorf("got %v, want an unknown outcome: %t", err, writes)
		}
	}
}

func TestDeadlineAfterACommitIsAnUnknownOutcome(t *testing.T) {
	eachWay(t, func(t *testing.T, w *way) {
		t.Helper()
		w.wantCommitNoticed(t, w.write)
	})
}

func TestCommitIsNoticedIfTheFenceIsOnlyAnArgument(t *testing.T) {
	t.Parallel()
	files, err := filestore.Open(t.TempDir(), nil)
	must(t, err)
	memory := memstore.New()
	for name, w := range map[string]*way{
		"Put":     onS3(t, &http.Transport{}, put),
		"Publish": onS3(t, &http.Transport{}, publish),
		"WriteFile": {locker: newLocker(t, files), write: func(ctx context.Context, f fencedstore.Fence, key string) error {
			return files.WriteFile(ctx, f, key, nil)
		}},
		"InTx in memory": {locker: newLocker(t, memory), write: func(ctx context.Context, f fencedstore.Fence, key string) error {
			return memory.InTx(ctx, f, func(tx *memstore.Tx) error { return tx.Write(key, []byte("value")) })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w.wantCommitNoticed(t, func(_ context.Context, f fencedstore.Fence, key string) error { return w.write(t.Context(), f, key) })
		})
	}
}
