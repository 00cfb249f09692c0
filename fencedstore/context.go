package fencedstore

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"
)

// Lease is what a lock tells stores about a fence in a context. Its methods are called
// from any goroutine.
type Lease interface {
	// Remaining returns how long the lease lasts if it is not renewed, 0 when it is over.
	Remaining() time.Duration
	// Released reports whether the holder gave the lock back. It is false for a lost lock.
	Released() bool
	// Stores returns the stores at which the lock claimed the fence. The holder may have
	// claimed it at others. The caller must not modify the slice.
	Stores() []Claimer
}

// Tenure is a fence that a context carries, together with its lease.
type Tenure struct {
	Fence Fence
	// Lease is nil if the fence's lease is not known.
	Lease Lease
}

// LogValue implements [slog.LogValuer] as [Fence.LogValue] does.
func (t Tenure) LogValue() slog.Value { return t.Fence.LogValue() }

func (t Tenure) released() bool { return t.Lease != nil && t.Lease.Released() }

type contextKey struct{}

// NewContext returns a child of ctx that carries f in addition to the fences of ctx. If ctx has a
// fence for the same resource, f replaces it. If ctx already has f, the child keeps its lease.
// NewContext panics on a nil parent, as package context does.
func NewContext(ctx context.Context, f Fence) context.Context {
	lease, _ := fromContext(ctx).find(f)
	return WithTenures(ctx, Tenure{Fence: f, Lease: lease})
}

// NewLeaseContext is [NewContext] for a fence whose lease is known. remaining returns how
// long the lease still lasts if it is not renewed, 0 when it is over; it is called from
// any goroutine. NewLeaseContext is for implementers of locks. While the lease lasts, a claim with
// this context may evict older holders. A nil remaining means that the lease is not known.
func NewLeaseContext(ctx context.Context, f Fence, remaining func() time.Duration) context.Context {
	t := Tenure{Fence: f}
	if remaining != nil {
		t.Lease = leaseFunc(remaining)
	}
	return WithTenures(ctx, t)
}

// leaseFunc is a Lease of which only the remaining time is known.
type leaseFunc func() time.Duration

// Remaining implements Lease.
func (l leaseFunc) Remaining() time.Duration { return l() }

// Released implements Lease.
func (leaseFunc) Released() bool { return false }

// Stores implements Lease.
func (leaseFunc) Stores() []Claimer { return nil }

// WithTenures is like [NewContext], but adds the fences of several locks that were acquired
// together. [Tenures] treats them all as innermost, not as nested in one another. If added is
// empty, WithTenures returns ctx.
func WithTenures(ctx context.Context, added ...Tenure) context.Context {
	if len(added) == 0 {
		return ctx
	}
	return context.WithValue(ctx, contextKey{}, &tenures{inner: slices.Clone(added), parent: fromContext(ctx)})
}

// WithoutFences returns a child of ctx that carries no fence. Use it for work that starts
// under a lock but does not belong to it, such as a read from a replica.
func WithoutFences(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, (*tenures)(nil))
}

// FromContext returns the innermost fence of ctx. For a set of locks, that is the set's last fence.
// It returns [ErrNoFence] if ctx is nil or has no fence, and [ErrInvalidFence] if the fence is
// malformed. A store that guards calls by their context uses [Tenures] instead.
func FromContext(ctx context.Context) (Fence, error) {
	ts := fromContext(ctx)
	if ts == nil {
		return Fence{}, ErrNoFence
	}
	f := ts.inner[len(ts.inner)-1].Fence
	return f, f.Validate()
}

// Tenures returns the fences that a call with ctx runs under, in new slices. Both are
// empty if it carries none.
//
// inner has the fences of the innermost lock or set, and a store guards all of them. outer has
// those of the enclosing locks, outermost first. A store guards an outer fence that was claimed
// there, and refuses it if there is a newer claim. It skips any other outer fence: a leader's lock,
// for example, may have nothing to do with this store.
//
// An enclosing lock that was released is left out while the inner lock is held, so that the inner
// work can outlive it. An enclosing lock that was lost is never left out.
func Tenures(ctx context.Context) (inner, outer []Tenure) {
	ts := fromContext(ctx)
	if ts == nil {
		return nil, nil
	}
	inner = slices.Clone(ts.inner)
	outer = slices.DeleteFunc(slices.Clone(ts.outer()), func(t Tenure) bool {
		return t.released() && !inner[0].released()
	})
	return inner, outer
}

// LeaseOf returns the lease of f in ctx. It agrees with [Tenures], but does not copy the other
// fences. It returns nil if ctx does not carry f, or the lease is not known.
func LeaseOf(ctx context.Context, f Fence) Lease {
	ts := fromContext(ctx)
	lease, isOuter := ts.find(f)
	if isOuter && lease != nil && lease.Released() && !ts.inner[0].released() {
		return nil
	}
	return lease
}

// Revision is an opaque version of the fences in a context. If a context has the same revision as
// an earlier context, it has no new fence, so a store need not call [Tenures] again for each
// statement. Compare revisions with ==. The zero value stands for no fences.
type Revision struct {
	tenures *tenures
	// Releasing the innermost lock can add fences to an unchanged context: Tenures then stops
	// hiding the outer locks that were released. So the release must change the revision.
	innerReleased bool
}

// RevisionOf returns the revision of the fences of ctx. Its cost does not depend on the number of
// fences. Call RevisionOf before [Tenures], or a change between the two calls could go unnoticed.
func RevisionOf(ctx context.Context) Revision {
	ts := fromContext(ctx)
	return Revision{tenures: ts, innerReleased: ts != nil && ts.parent != nil && ts.inner[0].released()}
}

// Remaining returns how long the lease behind the innermost fence of ctx lasts if it is
// not renewed, and whether that is known. For a set of locks it is the shortest. It is an
// estimate for bounding waits, never a permission to write: only the store can give that.
func Remaining(ctx context.Context) (left time.Duration, known bool) {
	ts := fromContext(ctx)
	if ts == nil {
		return 0, false
	}
	for _, t := range ts.inner {
		if t.Lease == nil {
			continue
		}
		if d := t.Lease.Remaining(); !known || d < left {
			left = d
			known = true
		}
	}
	return left, known
}

// Cause is like [context.Cause], but hides fence errors that belong to other calls. If the cause is
// a refusal or an unknown outcome, Cause keeps only its text. Without this, when one ErrStale
// cancels a group of calls, every call of the group would seem to be refused.
func Cause(ctx context.Context) error {
	cause := context.Cause(ctx)
	for _, verdict := range []error{ErrStale, ErrFenceReused, ErrNotClaimed, ErrUnknownOutcome} {
		if errors.Is(cause, verdict) {
			return hearsay(cause.Error())
		}
	}
	return cause
}

// hearsay has the message of another call's error, but does not match that error in errors.Is.
type hearsay string

func (e hearsay) Error() string { return string(e) }

func fromContext(ctx context.Context) *tenures {
	if ctx == nil {
		return nil
	}
	ts, _ := ctx.Value(contextKey{}).(*tenures)
	return ts
}
