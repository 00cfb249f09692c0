package faults_test

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

// leaderResource is written only by the elected leader.
const leaderResource = "scheduler"

// leaderTTL is long, so that a stuck leader keeps its lock and the test notices. With a short TTL,
// a fault or a busy machine could end its term by chance.
const leaderTTL = 2 * time.Second

// campaign runs for leader until ctx ends. As the leader, it keeps writing, and records errors
// without stepping down.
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
