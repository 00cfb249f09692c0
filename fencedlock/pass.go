package fencedlock

import (
	"context"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// pass takes the lock of each member from the holder req.From, and calls granted for it. It stops at
// the first failure, which is a *TicketGoneError if that holder does not have the lock.
func (l *Locker) pass(ctx context.Context, members []*acquisition, granted func(*acquisition) error) (*acquisition, error) {
	for batch := range slices.Chunk(members, backend.MaxBatch) {
		for run := (failureRun{began: l.now().Mono}); ; {
			l.request(l.attemptContext(ctx, run.failures == 0), batch)
			var again []*acquisition
			for _, a := range batch {
				var err error
				switch {
				case backend.IsTransient(a.failure):
					again = append(again, a)
				case a.failure != nil:
					err = publicError(a.op, a.lock.fence.Resource, a.failure)
				case a.reply.Status != backend.Granted:
					err = &TicketGoneError{Resource: a.lock.fence.Resource}
				default:
					err = granted(a)
				}
				if err != nil {
					return a, err
				}
			}
			if len(again) == 0 {
				batch[0].lock.events().answered()
				break
			}
			if err := again[0].backOff(ctx, nil, &run, again[0].failure); err != nil {
				return again[0], err
			}
			batch = again
		}
	}
	return nil, nil
}

// raiseBehind prepares another request for the members whose proposal to pass a lock was too
// low, and returns them.
func raiseBehind(batch []*acquisition) (behind []*acquisition) {
	for _, a := range batch {
		if a.reply.Status == backend.Behind {
			a.req.MinFence = min(max(a.reply.Counter, a.req.MinFence), backend.MaxFence) + 1
			behind = append(behind, a)
		}
	}
	return behind
}
