package publish

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/fenced-go/fenced/fencedstore"
)

func TestWaitingWritesTakeAnyFreePermit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const waiters = 20
		var p Publisher
		var admitted atomic.Int64
		finish := make(chan struct{})
		ctx, cancel := context.WithCancel(t.Context())
		write := func(id int64) {
			release, err := p.acquirePermit(ctx, fencedstore.Fence{Resource: "r", ID: id, Holder: "h"})
			if err == nil {
				admitted.Add(1)
				<-finish
				release()
			} else if !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want context.Canceled", err)
			}
		}
		wantAdmitted := func(when string, want int64) {
			synctest.Wait()
			if got := admitted.Swap(0); got != want {
				t.Errorf("%s: %d writes began, want %d", when, got, want)
			}
		}
		for range maxWrites + waiters {
			go write(1)
		}
		wantAdmitted("at first", maxWrites)
		for range waiters / 2 {
			finish <- struct{}{}
		}
		wantAdmitted("after some writes have ended", waiters/2)
		go write(2)
		wantAdmitted("under another fence", 1)
		cancel()
		wantAdmitted("after the waiters have given up", 0)
		close(finish)
		synctest.Wait()
		if n := len(p.semaphores); n != 0 {
			t.Errorf("%d semaphores remain, want none", n)
		}
	})
}
