package bridge

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

// RunLocked calls fn, the function of a lock that was taken with parent, and has claimed at stores. If
// one of them is an SQL store, wrapped handles also guard the writes that fn sends without ctx, the
// lock's context. RunLocked returns a context with the fences of all locks under which fn has run.
func RunLocked(parent, ctx context.Context, stores []fencedstore.Claimer, fn func()) context.Context {
	if !AnyReportsGuards(stores) {
		fn()
		return ctx
	}
	locked := withEnclosingLocks(parent, ctx)
	lockedcall.Run(locked, fn)
	return locked
}

// withEnclosingLocks returns the fences of ctx together with those of the function that has taken the
// lock. A repository that takes no context locks with context.Background, and that must not hide its
// caller's lock.
func withEnclosingLocks(parent, ctx context.Context) context.Context {
	ofParent := fencedstore.RevisionOf(parent)
	hasOptedOut := ofParent == fencedstore.Revision{} && parent.Value(lockedcall.FencesKey{}) != nil
	if hasOptedOut {
		return ctx
	}
	enclosing := lockedcall.Innermost()
	if enclosing == nil || fencedstore.RevisionOf(enclosing) == ofParent {
		return ctx
	}
	inner, outer := fencedstore.Tenures(ctx)
	return fencedstore.WithTenures(fencedstore.WithTenures(enclosing, outer...), inner...)
}
