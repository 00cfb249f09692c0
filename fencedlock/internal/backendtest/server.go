package backendtest

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// This file turns the typed requests of a Server into calls.

func (c Call) by(o backend.Owner) *Call {
	c.Keys, c.Holder, c.Label = o.Keys, o.Holder, o.Label
	return &c
}

func (m *Memory) one(ctx context.Context, c *Call) (backend.AcquireReply, error) {
	m.Do(ctx, c)
	return c.Reply, c.Err
}

func status(c *Call) backend.Status { return c.Reply.Status }

func batch[Request, Reply any](ctx context.Context, m *Memory, reqs []Request, reply func(*Call) Reply, call func(Request) *Call) []backend.Result[Reply] {
	calls := make([]*Call, len(reqs))
	for i, req := range reqs {
		calls[i] = call(req)
	}
	if m.BeforeBatch != nil {
		if err := m.BeforeBatch(ctx, calls); err != nil {
			return backend.FailAll[Reply](len(reqs), err)
		}
	}
	m.Edit(func(*Model) { m.batches++ })
	ctx, cancel := context.WithTimeout(ctx, Timeouts.Command) // one read timeout for the whole pipeline
	defer cancel()
	results := make([]backend.Result[Reply], len(reqs))
	for i, c := range calls {
		m.Do(ctx, c)
		results[i] = backend.Result[Reply]{Reply: reply(c), Err: c.Err}
	}
	return results
}

// Acquire implements [backend.Backend].
func (m *Memory) Acquire(ctx context.Context, reqs []backend.AcquireRequest) []backend.Result[backend.AcquireReply] {
	return grants(ctx, m, reqs, func(r backend.AcquireRequest) *Call {
		if r.From != nil {
			return Call{Op: Pass, TTL: r.TTL, Proposal: max(r.Proposal, r.MinFence), From: r.From.Holder}.by(r.Owner)
		}
		return Call{Op: Acquire, TTL: r.TTL, Proposal: r.Proposal, MinFence: r.MinFence, Entry: r.Entry}.by(r.Owner)
	})
}

// grants is batch for requests that may grant a lock. A single one is not counted as a batch.
func grants[Request any](ctx context.Context, m *Memory, reqs []Request, call func(Request) *Call) []backend.Result[backend.AcquireReply] {
	if len(reqs) == 1 {
		reply, err := m.one(ctx, call(reqs[0]))
		return []backend.Result[backend.AcquireReply]{{Reply: reply, Err: err}}
	}
	return batch(ctx, m, reqs, func(c *Call) backend.AcquireReply { return c.Reply }, call)
}

// Force implements [backend.Locks].
func (m *Memory) Force(ctx context.Context, r backend.ForceRequest) (backend.AcquireReply, error) {
	return m.one(ctx, Call{Op: Force, TTL: r.TTL, FenceID: r.FenceID}.by(r.Owner))
}

// Propose implements [backend.Voter].
func (m *Memory) Propose(ctx context.Context, reqs []backend.ProposeRequest) []backend.Result[backend.AcquireReply] {
	return grants(ctx, m, reqs, func(r backend.ProposeRequest) *Call {
		if r.From != nil {
			return Call{Op: Pass, TTL: r.TTL, Proposal: r.FenceID, From: r.From.Holder, Vote: true}.by(r.Owner)
		}
		return Call{Op: Propose, TTL: r.TTL, Proposal: r.FenceID, LastID: r.LastID, Rank: r.Rank, Waker: r.Waker}.by(r.Owner)
	})
}

// Renew implements [backend.Locks].
func (m *Memory) Renew(ctx context.Context, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	return batch(ctx, m, reqs, status, func(r backend.RenewRequest) *Call {
		return Call{Op: Renew, TTL: r.TTL, FenceID: r.FenceID}.by(r.Owner)
	})
}

// Release implements [backend.Locks].
func (m *Memory) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	return batch(ctx, m, reqs, status, func(r backend.ReleaseRequest) *Call {
		if r.KeepFor > 0 {
			return Call{Op: Keep, TTL: r.KeepFor}.by(r.Owner)
		}
		return Call{Op: Release, Proposal: r.Proposal, Entry: r.Entry}.by(r.Owner)
	})
}

// Withdraw implements [backend.Voter].
func (m *Memory) Withdraw(ctx context.Context, reqs []backend.WithdrawRequest) []backend.Result[backend.Status] {
	return batch(ctx, m, reqs, status, func(r backend.WithdrawRequest) *Call {
		if r.KeepFor > 0 {
			return &Call{Op: Keep, Keys: r.Keys, Holder: r.Holder, TTL: r.KeepFor}
		}
		return &Call{Op: Withdraw, Keys: r.Keys, Holder: r.Holder, LastID: r.UpTo}
	})
}

// Repair implements [backend.Voter].
func (m *Memory) Repair(ctx context.Context, reqs []backend.RepairRequest) []backend.Result[backend.Status] {
	return batch(ctx, m, reqs, status, func(r backend.RepairRequest) *Call {
		if r.Kept {
			r.Label += " "
		}
		return Call{Op: Repair, TTL: r.TTL, FenceID: r.FenceID, LastID: r.LastID}.by(r.Owner)
	})
}

// WasForced implements [backend.Locks].
func (m *Memory) WasForced(ctx context.Context, locks []backend.LockRef) []backend.Result[backend.Status] {
	return batch(ctx, m, locks, status, func(r backend.LockRef) *Call { return Call{Op: WasForced, FenceID: r.FenceID}.by(r.Owner) })
}

// Inspect implements [backend.Locks].
func (m *Memory) Inspect(ctx context.Context, keys []backend.Keys) []backend.Result[backend.Snapshot] {
	snapshot := func(c *Call) backend.Snapshot { return c.Snapshot }
	return batch(ctx, m, keys, snapshot, func(k backend.Keys) *Call { return &Call{Op: Inspect, Keys: k} })
}

// Scan implements [backend.Locks]. It ignores faults, and may yield locks that have expired.
func (m *Memory) Scan(_ context.Context, pattern string, yield func([]string) bool) error {
	hideSlashes := strings.NewReplacer("/", "\x00").Replace // in Redis, a star matches slashes too
	keys := locked(m, func() []string { return slices.Collect(maps.Keys(m.model.Locks)) })
	yield(slices.DeleteFunc(keys, func(key string) bool {
		matches, _ := path.Match(hideSlashes(pattern), hideSlashes(key))
		return !matches
	}))
	return nil
}

// Identify implements [backend.Voter].
func (m *Memory) Identify(context.Context) (backend.Identity, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return backend.Identity{RunID: fmt.Sprintf("%p %d", m, m.restarts), Uptime: time.Since(m.started) + m.ClockAhead}, nil
}

// Dials implements [backend.Voter].
func (m *Memory) Dials() uint64 { return locked(m, func() uint64 { return m.dials }) }

// DependsOnContext implements [backend.Locks].
func (*Memory) DependsOnContext(context.Context, string) (bool, error) { return false, nil }

// ServerOf implements [backend.Backend].
func (m *Memory) ServerOf(key string) string {
	if m.Router == nil {
		return ""
	}
	return m.Router(key)
}

// NewSession implements [backend.Backend].
func (*Memory) NewSession() backend.Session { return nil }

// Capabilities implements [backend.Backend].
func (*Memory) Capabilities() backend.Capabilities { return backend.Capabilities{} }

// Close implements [backend.Backend].
func (*Memory) Close() {}

// Timeouts implements [backend.Backend].
func (*Memory) Timeouts() backend.Timeouts { return Timeouts }
