package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/health"
	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// selfTest takes resource as a holder and as a waiter do, so that every command of the
// scripts runs once. No store claims.
func (l *Locker) selfTest(ctx context.Context, resource string) error {
	holding, holderErr := l.newSetAcquisition(ctx, []string{resource}, nil, noWait)
	waiting, waiterErr := l.newSetAcquisition(ctx, []string{resource}, nil, noWait)
	if err := cmp.Or(holderErr, waiterErr); err != nil {
		return err
	}
	holder, waiter := holding.members[0], waiting.members[0]
	if err := holder.try(ctx); err != nil {
		return holding.abort(ctx, holder, err)
	}
	release := func() error { return errors.Join(holder.lock.Renew(ctx), holder.lock.Release(ctx)) }
	if l.opts.Unfair {
		return release()
	}
	waiter.contended = true                       // not an event for the hooks
	for _, waker := range []string{"", "check"} { // as when the subscription opens late
		waiter.req.Entry = waiter.req.Entry.Update(waker, waiter.req.TTL)
		if err := waiter.send(ctx, nil); err != nil {
			return errors.Join(waiting.abort(ctx, waiter, err), release())
		}
	}
	return errors.Join(release(), waiting.finishSelfTest(ctx))
}

// finishSelfTest takes the lock from the queue, replaces its fence, and leaves the queue.
func (s *setAcquisition) finishSelfTest(ctx context.Context) error {
	a := s.members[0]
	b, entry := a.locker.backend, a.req.Entry
	if err := a.try(ctx); err != nil {
		return s.abort(ctx, a, err)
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
	case errors.Is(err, ErrConfig), errors.Is(err, ErrUnexpectedReply), isLoginRefused(err):
		r.AddRefusal(node, strings.TrimPrefix(err.Error(), "fencedlock: "))
	case errors.Is(err, ErrHeld), errors.Is(err, ErrLost): // somebody else is checking
	case errors.Is(err, ErrNotReplicated):
		r.Add(health.Warning, "replicas", node, strings.TrimPrefix(err.Error(), "fencedlock: "), "connect the replicas that Options.Durability asks for")
	default:
		return err
	}
	return nil
}

// isLoginRefused reports whether refused logins alone make Redis unavailable.
func isLoginRefused(err error) bool {
	q, ok := errors.AsType[*QuorumError](err)
	if !ok {
		_, refused := errors.AsType[*redisnode.LoginError](err)
		return refused
	}
	refusing := 0
	for _, n := range q.Nodes {
		if isLoginRefused(n.Err) {
			refusing++
		}
	}
	return refusing > q.Of-q.Need
}
