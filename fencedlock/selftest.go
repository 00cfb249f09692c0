package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
)

// selfTest takes resource as a holder and as a waiter do, so that every command of the
// scripts runs once. No store claims.
func (l *Locker) selfTest(ctx context.Context, resource string) error {
	holder, holderErr := l.newAcquisition(ctx, resource, nil, noWait)
	waiter, waiterErr := l.newAcquisition(ctx, resource, nil, noWait)
	if err := cmp.Or(holderErr, waiterErr); err != nil {
		return err
	}
	if err := holder.try(ctx); err != nil {
		return holder.abort(ctx, err)
	}
	release := func() error { return errors.Join(holder.lock.Renew(ctx), holder.lock.Release(ctx)) }
	if !l.backend.Capabilities().Queue || l.opts.Unfair {
		return release()
	}
	waiter.contended = true                       // not an event for the hooks
	for _, waker := range []string{"", "check"} { // as when the subscription opens late
		waiter.req.Entry = waiter.req.Entry.Update(waker, waiter.req.TTL)
		if _, err := waiter.send(ctx, nil); err != nil {
			return errors.Join(waiter.abort(ctx, err), release())
		}
	}
	return errors.Join(release(), waiter.finishSelfTest(ctx))
}

// finishSelfTest takes the lock from the queue, replaces its fence, and leaves the queue.
func (a *acquisition) finishSelfTest(ctx context.Context) error {
	b, entry := a.locker.backend, a.req.Entry
	if err := a.try(ctx); err != nil {
		return a.abort(ctx, err)
	}
	refence := a.req
	refence.Proposal, refence.MinFence = 1, a.lock.fence.ID+1 // so that the counter issues it
	err := b.Acquire(a.locker.requestContext(ctx), []backend.AcquireRequest{refence})[0].Err
	releaseErr := a.lock.Release(ctx)
	if err == nil {
		leave := a.lock.lease.ReleaseRequest()
		leave.Entry = entry
		err = b.Release(a.locker.requestContext(ctx), []backend.ReleaseRequest{leave})[0].Err
	}
	return errors.Join(publicError("check", a.lock.fence.Resource, err), releaseErr)
}

// reportSelfTest turns the error of selfTest into a finding, or returns it if Redis is
// unavailable.
func reportSelfTest(r *health.Report, node string, err error) error {
	switch {
	case errors.Is(err, ErrConfig), errors.Is(err, ErrUnexpectedReply):
		r.AddRefusal(node, strings.TrimPrefix(err.Error(), "fencedlock: "))
	case errors.Is(err, ErrHeld), errors.Is(err, ErrLost): // somebody else is checking
	case errors.Is(err, ErrNotReplicated):
		r.Add(health.Warning, "replicas", node, strings.TrimPrefix(err.Error(), "fencedlock: "), "connect the replicas that Options.Durability asks for")
	default:
		return err
	}
	return nil
}
