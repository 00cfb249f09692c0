package nesting_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/httpfence"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/remote"
)

type work = func(ctx context.Context, f fencedstore.Fence) error

// source is one way to get a fence. Its hold function gets a fence for a new resource, claims the
// fence at the given store, and calls fn.
type source struct {
	name       string
	hold       func(s *site, ctx context.Context, store fencedstore.Claimer, fn work) error
	hasLease   bool
	listsStore bool // the fence's context records where it was claimed
}

var sources = []source{
	{name: "a Locker", hold: (*site).lock, hasLease: true, listsStore: true},
	{name: "a set", hold: (*site).lockSet, hasLease: true, listsStore: true},
	{name: "a leader", hold: (*site).lead, listsStore: true},
	{name: "an HTTP caller", hold: (*site).serve},
	{name: "a claim by hand", hold: (*site).claimByHand, hasLease: true},
	{name: "another lock library", hold: (*site).lockElsewhere, hasLease: true},
}

func listing(store fencedstore.Claimer) *fencedlock.AcquireOptions {
	if store == nil {
		return nil
	}
	return &fencedlock.AcquireOptions{Stores: []fencedstore.Claimer{store}}
}

func (s *site) lock(ctx context.Context, store fencedstore.Claimer, fn work) error {
	return s.locker.Do(ctx, newName(), listing(store), fn)
}

func (s *site) lockSet(ctx context.Context, store fencedstore.Claimer, fn work) error {
	return s.locker.DoMany(ctx, []string{newName(), newName()}, listing(store), func(ctx context.Context, fences []fencedstore.Fence) error {
		return fn(ctx, fences[0])
	})
}

// lead runs fn as an elected leader.
func (*site) lead(ctx context.Context, store fencedstore.Claimer, fn work) error {
	fencer, err := leader.New(newName(), []fencedstore.Claimer{store}, nil)
	if err != nil {
		return err
	}
	leading := true
	confirm := func(context.Context) (bool, error) { return leading, nil }
	return fencer.Do(ctx, confirm, func(ctx context.Context, f fencedstore.Fence) error {
		// End the term, or Do would retry fn after a refused write.
		leading = false
		return fn(ctx, f)
	})
}

// serve calls fn in an HTTP handler, which gets the caller's fence only from the request header.
func (s *site) serve(ctx context.Context, store fencedstore.Claimer, fn work) error {
	return s.lock(fencedstore.WithoutFences(ctx), store, func(caller context.Context, f fencedstore.Fence) error {
		sent, err := remote.NewSplitCall(caller, nil)
		if err != nil {
			return err
		}
		request := httptest.NewRequestWithContext(ctx, http.MethodPost, "/", nil)
		request.Header[remote.FenceHeader] = sent.Values()
		err = errors.New("the handler was not called")
		handler := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { err = fn(r.Context(), f) })
		httpfence.Require(nil, handler).ServeHTTP(httptest.NewRecorder(), request)
		return err
	})
}

func (s *site) claimByHand(ctx context.Context, store fencedstore.Claimer, fn work) error {
	return s.lock(ctx, nil, func(ctx context.Context, f fencedstore.Fence) error {
		if err := store.Claim(ctx, f); err != nil {
			return err
		}
		return fn(ctx, f)
	})
}

func (s *site) lockElsewhere(ctx context.Context, store fencedstore.Claimer, fn work) error {
	return s.lock(ctx, store, func(_ context.Context, f fencedstore.Fence) error {
		return fn(fencedstore.NewLeaseContext(ctx, f, func() time.Duration { return time.Minute }), f)
	})
}

// overtake makes f stale by claiming a newer fence, without telling f's holder.
func overtake(t *testing.T, store fencedstore.Claimer, f fencedstore.Fence) {
	t.Helper()
	check(t, store.Claim(t.Context(), fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1, Holder: fencedstore.NewHolder()}))
}
