package faults_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

const jobDeadline = 500 * time.Millisecond

// job writes one value to a resource that no other job uses at the same time. It is idempotent: a
// retry that finds the value already stored writes nothing.
type job struct {
	worker *faultWorker
	write  *faults.Op // one operation in the history, spanning all attempts
}

// repeatJobs runs jobs on each of the worker's resources until ctx ends. The resources alternate
// between Do and DoTx.
func (w *faultWorker) repeatJobs(ctx context.Context) error {
	calls := []faults.Call{faults.CallDo, faults.CallDoTx}
	var loops sync.WaitGroup
	for i, resource := range w.Resources {
		r := w.newRand(i)
		loops.Go(func() {
			for ctx.Err() == nil {
				w.finishJob(ctx, r, calls[i%len(calls)], resource)
			}
		})
	}
	loops.Wait()
	return ctx.Err()
}

// finishJob retries one job until it succeeds, as docs/errors.md advises.
//
// It backs off, because a missed deadline closes the connection, and reconnecting is slow. On a
// busy machine, quick retries would all miss their deadlines.
func (w *faultWorker) finishJob(ctx context.Context, r *rand.Rand, call faults.Call, resource string) {
	j := job{worker: w, write: w.beginWrite(w.nextPath(r, call), fencedstore.Fence{Resource: resource}, "")}
	attempt := j.callDo
	if call == faults.CallDoTx {
		attempt = j.callDoTx
	}
	for pause := jobDeadline / 10; ; pause = min(2*pause, 20*jobDeadline) {
		within, cancel := context.WithTimeout(ctx, jobDeadline)
		err := attempt(within)
		cancel()
		if err == nil {
			w.end(j.write, nil)
			return
		}
		if !rest(ctx, time.Duration(r.Int64N(int64(pause)))) {
			return
		}
	}
}

func (j job) callDo(ctx context.Context) error {
	w := j.worker
	var workErr error
	err := w.do(ctx, j.write.Resource, func(ctx context.Context, fences []fencedstore.Fence) {
		f := fences[0]
		read := func() (string, error) { return w.store.read(ctx, f) }
		write := func(o *faults.Op) error { return w.store.write(ctx, f, o) }
		workErr = j.work(ctx, f, read, write)
	})
	if workErr != nil {
		return workErr
	}
	return err
}

// callDoTx attempts the job with DoTx. The lock counts as acquired only if the transaction commits,
// because a crash before that undoes the claim.
func (j job) callDoTx(ctx context.Context) error {
	w := j.worker
	store, ok := w.store.(txRegister)
	if !ok {
		return fmt.Errorf("%T has no DoTx", w.store)
	}
	acquire := w.begin(faults.Op{Kind: faults.Acquire, Resource: j.write.Resource})
	err := store.doTx(ctx, w.locker, []string{j.write.Resource}, func(ctx context.Context, tx registerTx) error {
		f, err := fencedstore.FromContext(ctx)
		if err != nil {
			return err
		}
		acquire.Fence = f.ID
		acquire.Holder = digest(f.Holder)
		read := func() (string, error) { return tx.read(ctx, f) }
		write := func(o *faults.Op) error { return tx.write(ctx, o) }
		return j.work(ctx, f, read, write)
	})
	w.end(acquire, err)
	return err
}

// work writes the job's value, unless it is already stored.
func (j job) work(ctx context.Context, f fencedstore.Fence, read func() (string, error), write func(*faults.Op) error) error {
	saw, err := read()
	if err != nil || saw == j.write.Value {
		return err
	}
	// Give a fault time to begin between the claim and the commit.
	rest(ctx, jobDeadline/5)
	j.write.Fence = f.ID
	j.write.Holder = digest(f.Holder)
	j.write.Saw = saw
	return write(j.write)
}
