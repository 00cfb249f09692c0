package txguard

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/spent"
)

// WithFences returns ctx with all of the fences, also those that a call got only as arguments. Report
// an unknown outcome with the result, so that the write spends each of them.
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

// NoteCommit tells the service's request, if the transaction belongs to one, that a commit may write.
func (t *Tracker) NoteCommit(onlyReads func() bool) {
	if spent.InRequest(t.fencedCtx) && !onlyReads() {
		spent.NoteWritten(t.fencedCtx)
	}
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
