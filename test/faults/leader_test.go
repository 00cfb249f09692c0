package faults_test

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/test/faults"
)

// leaderResource is written only by the elected leader.
const leaderResource = "scheduler"

// leaderTTL outlasts most faults and the stalls of a busy machine. With a shorter TTL, a stuck
// leader could lose its lock by chance, and the test would miss that it was stuck.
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
