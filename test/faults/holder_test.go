package faults_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/faults"
)

// tenure takes locks through a randomly chosen API, such as Do or DoMany, and works under them.
func (w *faultWorker) tenure(ctx context.Context, r *rand.Rand) error {
	call := pick(r, w.calls())
	ctx, cancel := context.WithTimeout(ctx, acquireWithin)
	defer cancel()
	var working sync.WaitGroup
	defer working.Wait()
	hold := func(held context.Context, fences []fencedstore.Fence) {
		for _, f := range fences {
			work := workContext(held, r, f)
			own := rand.New(rand.NewPCG(r.Uint64(), 0))
			working.Go(func() { w.work(work, own, call, f) })
		}
		if r.IntN(2) == 0 {
			working.Wait()
			return
		}
		// Return after a short pause, which releases the lock while the work continues. That
		// simulates a holder that has lost its lock without noticing.
		rest(ctx, time.Duration(r.Int64N(int64(faultTTL/4))))
	}
	switch call {
	case faults.CallAcquire:
		return w.acquire(ctx, pick(r, w.Resources), hold)
	case faults.CallDo:
		return w.do(ctx, pick(r, w.Resources), hold)
	case faults.CallDoMany:
		return w.doMany(ctx, hold)
	case faults.CallNested:
		return w.doNested(ctx, hold)
	case faults.CallDoTx:
		return w.doTx(ctx, r)
	case faults.NoLock:
		return w.writeWithoutLock(ctx, r)
	case faults.CallElect: // only campaign uses Elect
	}
	return fmt.Errorf("there is no short tenure by the call %q", call)
}

// workContext returns a context for the work under a lock, in one of three forms at random.
func workContext(held context.Context, r *rand.Rand, f fencedstore.Fence) context.Context {
	switch r.IntN(4) {
	case 0: // cancelled when the lock ends
		return held
	case 1: // has only the fence, without the lease
		return fencedstore.NewContext(context.Background(), f)
	default: // has the lease, but is never cancelled
		return context.WithoutCancel(held)
	}
}

// writeWithoutLock tries a write that a protected table must refuse.
func (w *faultWorker) writeWithoutLock(ctx context.Context, r *rand.Rand) error {
	none := fencedstore.Fence{Resource: pick(r, w.Resources)}
	// Pretend to have read "unread", which nobody writes. If this write succeeds, the history check
	// fails.
	o := w.beginWrite(w.nextPath(r, faults.NoLock), none, "unread")
	err := w.store.write(ctx, none, o)
	w.end(o, err)
	return err
}

func (w *faultWorker) work(ctx context.Context, r *rand.Rand, call faults.Call, f fencedstore.Fence) {
	o := w.begin(opUnder(faults.Read, f))
	within, cancel := context.WithTimeout(ctx, writeWithin)
	saw, err := w.store.read(within, f)
	cancel()
	o.Value = saw
	w.end(o, err)
	for n := 1 + r.IntN(3); n > 0 && err == nil; n-- {
		if r.IntN(2) == 0 && !rest(ctx, time.Duration(r.Int64N(int64(faultTTL/4)))) {
			return
		}
		o := w.beginWrite(w.nextPath(r, call), f, saw)
		err = w.write(ctx, f, o)
		w.end(o, err)
		saw = o.Value
	}
}

// write retries a write while its outcome is unknown. A failed retry leaves the outcome unknown,
// because an earlier attempt may have been applied.
func (w *faultWorker) write(ctx context.Context, f fencedstore.Fence, o *faults.Op) error {
	giveUp := time.Now().Add(settleWithin)
	for unknown := false; ; {
		within, cancel := context.WithTimeout(ctx, writeWithin)
		err := w.store.write(within, f, o)
		cancel()
		if unknown && isDuplicate(err) {
			return nil // an earlier attempt was applied
		}
		result := resultOf(err)
		if result == faults.Done || result != faults.Unknown && !unknown {
			return err
		}
		unknown = true
		hopeless := result == faults.Refused || time.Now().After(giveUp)
		// A leader must keep retrying. All its writes have the same fence, so an abandoned write
		// could arrive late and overwrite the next one.
		mayGiveUp := o.Path.Call != faults.CallElect
		if (hopeless && mayGiveUp) || !testenv.Backoff(ctx) {
			return &fencedstore.UnknownOutcomeError{Op: "write", Fence: f, Err: err}
		}
	}
}

// rest sleeps for d. It returns false if ctx ends first.
func rest(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
