package backendtest

import (
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// Op names an operation after its script.
type Op string

// The operations.
const (
	Acquire   Op = "acquire"
	Renew     Op = "renew"
	Release   Op = "release"
	Keep      Op = "keep"
	Force     Op = "force"
	WasForced Op = "why"
	Inspect   Op = "inspect"
	Propose   Op = "propose"
	Withdraw  Op = "withdraw"
	Repair    Op = "mend"
	Pass      Op = "pass"
)

// Call records a request of any kind and its result, so that tests can filter, delay and
// replay requests.
type Call struct {
	Op            Op
	Keys          backend.Keys
	Holder, Label string
	TTL           time.Duration // for Keep, how long
	FenceID       int64         // of an existing lock
	Proposal      int64
	MinFence      int64
	LastID        int64 // for Withdraw, the upper bound
	Entry         *backend.QueueEntry
	Rank          int64 // of a proposal that waits
	Waker         string
	From          string // for Pass, the old holder
	Vote          bool   // for Pass: it goes to a node of a quorum

	Reply    backend.AcquireReply // most operations set only its Status
	Snapshot backend.Snapshot
	Err      error
}

// Server has every operation.
type Server interface {
	backend.Backend
	backend.Voter
}

// Ref returns the lock that c is about.
func (c *Call) Ref() backend.LockRef {
	return backend.LockRef{Keys: c.Keys, Holder: c.Holder, Label: c.Label, FenceID: c.FenceID}
}

// Send sends c to s and stores the result.
func (c *Call) Send(ctx context.Context, s Server) {
	ref := c.Ref()
	set := func(r []backend.Result[backend.Status]) {
		c.Reply, c.Err = backend.AcquireReply{Status: r[0].Reply}, r[0].Err
	}
	grant := func(r []backend.Result[backend.AcquireReply]) { c.Reply, c.Err = r[0].Reply, r[0].Err }
	switch c.Op {
	case Acquire:
		grant(s.Acquire(ctx, []backend.AcquireRequest{{Owner: ref.Owner, TTL: c.TTL, Proposal: c.Proposal, MinFence: c.MinFence, Entry: c.Entry}}))
	case Force:
		c.Reply, c.Err = s.Force(ctx, backend.ForceRequest{Owner: ref.Owner, TTL: c.TTL, FenceID: c.FenceID})
	case Propose:
		grant(s.Propose(ctx, []backend.ProposeRequest{{Owner: ref.Owner, TTL: c.TTL, FenceID: c.Proposal, LastID: c.LastID, Rank: c.Rank, Waker: c.Waker}}))
	case Pass:
		if c.Vote {
			grant(s.Propose(ctx, []backend.ProposeRequest{{Owner: ref.Owner, TTL: c.TTL, FenceID: c.Proposal, From: &backend.Owner{Holder: c.From}}}))
			return
		}
		grant(s.Acquire(ctx, []backend.AcquireRequest{{Owner: ref.Owner, TTL: c.TTL, Proposal: c.Proposal, From: &backend.Owner{Holder: c.From}}}))
	case Renew:
		set(s.Renew(ctx, []backend.RenewRequest{{LockRef: ref, TTL: c.TTL}}))
	case Release:
		set(s.Release(ctx, []backend.ReleaseRequest{{LockRef: ref, TTL: c.TTL, Proposal: c.Proposal, Entry: c.Entry}}))
	case Keep:
		set(s.Release(ctx, []backend.ReleaseRequest{{LockRef: ref, KeepFor: c.TTL}}))
	case WasForced:
		set(s.WasForced(ctx, []backend.LockRef{ref}))
	case Withdraw:
		set(s.Withdraw(ctx, []backend.WithdrawRequest{{Owner: ref.Owner, UpTo: c.LastID}}))
	case Repair:
		set(s.Repair(ctx, []backend.RepairRequest{{LockRef: ref, TTL: c.TTL, LastID: c.LastID}}))
	case Inspect:
		r := s.Inspect(ctx, []backend.Keys{c.Keys})[0]
		c.Snapshot, c.Err = r.Reply, r.Err
	}
}
