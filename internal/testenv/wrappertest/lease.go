package wrappertest

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// lease stands in for the lease of a lock, which is renewed until it is released or lost.
type lease struct {
	stores         []fencedstore.Claimer
	released, lost atomic.Bool
}

// Remaining implements [fencedstore.Lease].
func (l *lease) Remaining() time.Duration {
	if l.released.Load() || l.lost.Load() {
		return 0
	}
	return 10 * time.Second
}

// Released implements [fencedstore.Lease].
func (l *lease) Released() bool { return l.released.Load() }

// Stores implements [fencedstore.Lease].
func (l *lease) Stores() []fencedstore.Claimer { return l.stores }

// acquire adds a fence and its lease to ctx, and claims it at stores as a Locker does.
func acquire(ctx context.Context, resource string, id int64, stores ...fencedstore.Claimer) (context.Context, *lease, error) {
	f, l := fencedstore.Fence{Resource: resource, ID: id, Holder: fencedstore.NewHolder()}, &lease{stores: stores}
	ctx = fencedstore.WithTenures(ctx, fencedstore.Tenure{Fence: f, Lease: l})
	for _, store := range stores {
		if err := store.Claim(ctx, f); err != nil {
			return ctx, l, err
		}
	}
	return ctx, l, nil
}

// lock is acquire at the Client's store, which must succeed.
func (w Client) lock(ctx context.Context, resource string, id int64) (context.Context, *lease) {
	w.T.Helper()
	ctx, l, err := acquire(ctx, resource, id, w.Store)
	check(w.T, err)
	return ctx, l
}
