package bridge

import (
	"context"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

// Origin says where and when the issuer of a fence has claimed it.
type Origin struct {
	// Stores are the stores of the lock or the leader. The application may have claimed at others.
	Stores []fencedstore.Claimer
	// ClaimedAt is when the claims at Stores were finished, or 0 if that is unknown.
	ClaimedAt Moment
}

// Before reports whether the claims are known to be older than m.
func (o Origin) Before(m Moment) bool { return o.ClaimedAt != 0 && o.ClaimedAt < m }

type originKey struct {
	lockedcall.Key

	fence fencedstore.Fence
}

// WithOrigin returns a child of ctx that knows the origin of f. It is for a fence that has stores
// but no lease, such as a leader's.
func WithOrigin(ctx context.Context, f fencedstore.Fence, o Origin) context.Context {
	return context.WithValue(ctx, originKey{fence: f}, o)
}

// OriginOf returns the origin of t, which is one of the tenures of ctx. known is false if the
// fence came without its stores, as in an HTTP request or from fencedstore.NewLeaseContext.
func OriginOf(ctx context.Context, t fencedstore.Tenure) (o Origin, known bool) {
	if lease, ok := t.Lease.(Lease); ok {
		return Origin{Stores: lease.Stores(), ClaimedAt: lease.AcquiredAt()}, true
	}
	if t.Lease != nil && t.Lease.Stores() != nil {
		return Origin{Stores: t.Lease.Stores()}, true
	}
	o, known = ctx.Value(originKey{fence: t.Fence}).(Origin)
	return o, known
}
