package txguard

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
)

// WithFences returns ctx with all of the fences, also those that a call got only as arguments. Report
// a commit or an unknown outcome with the result, so that the lock of each fence learns of it.
func WithFences(ctx context.Context, fences []fencedstore.Fence) context.Context {
	var missing []fencedstore.Tenure
	for _, f := range fences {
		if fencedstore.LeaseOf(ctx, f) == nil {
			missing = append(missing, fencedstore.Tenure{Fence: f})
		}
	}
	return fencedstore.WithTenures(ctx, missing...)
}

// WithFences returns the context in which to report the unknown outcome of a commit that had ctx. The
// result has every fence that has joined the transaction.
func (t *Tracker) WithFences(ctx context.Context) context.Context {
	if fencedstore.RevisionOf(ctx) == (fencedstore.Revision{}) { // as in tx.Commit(context.Background())
		ctx = context.WithoutCancel(t.fencedCtx)
	}
	return WithFences(ctx, t.fences())
}

// ReportCommit reports the successful commit of a transaction that may have written.
func (t *Tracker) ReportCommit() {
	_ = fencedstore.ReportWrite(WithFences(t.fencedCtx, t.fences()), nil)
}

// checkSpent refuses the commit if another write has spent one of the transaction's fences. The
// transaction's reads may have missed that write.
func (t *Tracker) checkSpent() error { return fencedstore.CheckSpent(t.fencedCtx, t.fences()...) }

func (t *Tracker) fences() []fencedstore.Fence {
	fences := make([]fencedstore.Fence, len(t.guards))
	for i, g := range t.guards {
		fences[i] = g.fence
	}
	return fences
}

// KeptReadOnly reports whether a transaction that began as read-only is known to have stayed so.
func (t *Tracker) KeptReadOnly() bool { return !t.madeWritable && !t.unseenSQL }
