//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

const hungWarning = "still runs one TTL after its context has ended"

func TestFunctionThatHangsBeyondItsContextLosesItsLocks(t *testing.T) {
	testenv.SkipIfShort(t)
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		log := new(testenv.Log)
		c.useLocker(t, s, fencedlock.Options{TTL: 3 * time.Second, Logger: log.Logger()})
		successor := s.open(t, w, config{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.doTx(ctx, two, func(ctx context.Context, tx handle) error {
			must(t, tx.exec(ctx, deposit))
			cancel()
			wait, stop := context.WithTimeout(t.Context(), patience)
			defer stop()
			must(t, onAGoroutine(func() error { return successor.doTx(wait, two, statements(deposit)) }))
			return nil
		})
		wantOnly(t, err, context.Canceled)
		lost, isLost := errors.AsType[*fencedlock.LostError](err)
		if !isLost || lost.Reason != fencedlock.HeldTooLong {
			t.Errorf("got %v, want a lock that was held too long", err)
		}
		if strings.Count(log.String(), hungWarning) != 1 {
			t.Errorf("got the log %q, want one warning of the hang", log)
		}
		s.wantBalance(t, "101")
	})
}

func TestFunctionKeepsItsLocksToUndoWritesAfterItsContext(t *testing.T) {
	forEach(t, allWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := c.doTx(ctx, one, func(ctx context.Context, _ handle) error {
			cancel()
			<-time.After(100 * time.Millisecond)
			if left, _ := fencedstore.Remaining(ctx); left <= 0 {
				t.Error("the lock has ended with the context")
			}
			return errWork
		})
		if !errors.Is(err, errWork) || errors.Is(err, fencedlock.ErrLost) {
			t.Errorf("got %v, want only the function's error", err)
		}
	})
}
