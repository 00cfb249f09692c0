package faults_test

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

// leaderResource is written only by the elected leader.
const leaderResource = "scheduler"

// leaderTTL outlasts most faults and the stalls of a busy machine. A leader that is stuck must not
// be rescued by the chance loss of its lock.
const leaderTTL = 2 * time.Second

// campaign runs a leader that only records its errors, until ctx ends.
func (w *faultWorker) campaign(ctx context.Context) error {
	r := w.newRand(0)
	acquire := w.begin(faults.Op{Kind: faults.Acquire, Resource: leaderResource})
	return w.locker.Elect(ctx, leaderResource, nil, func(ctx context.Context, f fencedstore.Fence) error {
		acquire.Fence = f.ID
		acquire.Holder = digest(f.Holder)
		w.end(acquire, nil)
		for ctx.Err() == nil {
			w.work(ctx, r, faults.CallElect, f)
			rest(ctx, faultTTL/4)
		}
		acquire = w.begin(faults.Op{Kind: faults.Acquire, Resource: leaderResource})
		return nil
	})
}
