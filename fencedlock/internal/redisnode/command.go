package redisnode

import (
	"cmp"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// command is one call of a script. It shares no memory with the request, so it can outlive
// a caller that gave up.
type command struct {
	script *script
	key    string // selects the server
	args   []any  // EVALSHA digest numkeys keys... arguments...
}

// call returns the command that runs s. key is KEYS[1]; args are the remaining keys, followed by
// ARGV.
func (s *script) call(numKeys int, key string, args ...any) command {
	return command{s, key, slices.Concat([]any{"evalsha", s.sha, numKeys, key}, args)}
}

// withSource returns c as an EVAL, for a server that does not know the digest.
func (c command) withSource() command {
	c.args = slices.Concat([]any{"eval", c.script.source}, c.args[2:])
	return c
}

// buffer holds a command's arguments and the values that they point to, so that building a frequent
// command takes one allocation. go-redis dereferences pointer arguments.
type buffer[Request any] struct {
	req             Request
	ttl, counterTTL int64
	args            [14]any
}

func counterTTL(o backend.Owner) int64 {
	return cmp.Or(o.CounterTTL, backend.DefaultCounterTTL).Milliseconds()
}

// maxLead caps the time that counterTTLAt adds to a counter's TTL, so that the sum fits a
// time.Duration. grant.lua has the same value.
const maxLead = 100 * 365 * 24 * time.Hour

// counterTTLAt returns the TTL in ms for a fence counter that is set to fenceID.
func counterTTLAt(o backend.Owner, fenceID int64) int64 {
	// Once the counter has expired, the next fence is the current time in µs. If fenceID were still
	// ahead of the clock, fences would go backward. So add the time that the clock needs to catch
	// up.
	lead := (fenceID - time.Now().UnixMicro()) / 1000
	return counterTTL(o) + min(max(lead, 0), maxLead.Milliseconds())
}

func acquireCommand(req backend.AcquireRequest) command {
	if req.From != nil {
		return passCommand(req.From.Holder, req.Owner, req.TTL, max(req.Proposal, req.MinFence))
	}
	b := &buffer[backend.AcquireRequest]{req: req, ttl: req.TTL.Milliseconds(), counterTTL: counterTTL(req.Owner)}
	r := &b.req
	args := append(b.args[:0], "evalsha", acquireScript.sha, 3, &r.Keys.Lock, &r.Keys.Counter, &r.Keys.Queue,
		&r.Holder, &r.Label, &b.ttl, &r.Proposal, &r.MinFence, &b.counterTTL)
	if e := r.Entry; e != nil {
		args = append(args, &e.Waker)
		if e.Replaces != nil {
			args = append(args, e.Replaces.Value(r.Owner))
		}
	}
	return command{acquireScript, r.Keys.Lock, args}
}

func releaseCommand(req backend.ReleaseRequest) command {
	if req.KeepFor > 0 {
		return keepCommand(req.Owner, req.KeepFor)
	}
	b := &buffer[backend.ReleaseRequest]{req: req, counterTTL: counterTTL(req.Owner)}
	r := &b.req
	args := append(b.args[:0], "evalsha", releaseScript.sha, 3, &r.Keys.Lock, &r.Keys.Counter, &r.Keys.Queue, &r.Holder, &r.Proposal, &b.counterTTL)
	for e := r.Entry; e != nil; e = e.Replaces { // Redis may still have the older entry, if replacing it failed
		args = append(args, e.Value(r.Owner))
	}
	return command{releaseScript, r.Keys.Lock, args}
}

func proposeCommand(req backend.ProposeRequest) command {
	if req.From != nil {
		return passCommand(req.From.Holder, req.Owner, req.TTL, req.FenceID, req.Keys.Passed())
	}
	b := &buffer[backend.ProposeRequest]{req: req, ttl: req.TTL.Milliseconds(), counterTTL: counterTTLAt(req.Owner, req.LastID)}
	r := &b.req
	args := append(b.args[:0], "evalsha", proposeScript.sha, 3, &r.Keys.Lock, &r.Keys.Counter, r.Keys.Waiters(),
		&r.Holder, &r.Label, &b.ttl, &r.FenceID, &r.LastID, &b.counterTTL)
	if r.Rank != 0 {
		args = append(args, &r.Rank, &r.Waker)
	}
	return command{proposeScript, r.Keys.Lock, args}
}

// passCommand returns the command that passes a lock to a new holder. Only a quorum node needs
// moreKeys, to record the old fence in Keys.Passed.
func passCommand(from string, to backend.Owner, ttl time.Duration, fenceID int64, moreKeys ...any) command {
	args := []any{to.Holder, to.Label, ttl.Milliseconds(), fenceID, from, counterTTLAt(to, fenceID)}
	return passScript.call(2+len(moreKeys), to.Keys.Lock, slices.Concat([]any{to.Keys.Counter}, moreKeys, args)...)
}

func keepCommand(o backend.Owner, d time.Duration) command {
	return keepScript.call(1, o.Keys.Lock, o.Holder, (d + time.Millisecond - 1).Milliseconds())
}

func renewCommand(r backend.RenewRequest) command {
	return renewScript.call(1, r.Keys.Lock, r.Value(), r.TTL.Milliseconds())
}

func forceCommand(r backend.ForceRequest) command {
	return forceScript.call(2, r.Keys.Lock, r.Keys.Forced(), r.Holder, r.Label, r.TTL.Milliseconds(), r.FenceID)
}

func wasForcedCommand(r backend.LockRef) command {
	return whyScript.call(1, r.Keys.Forced(), r.Value())
}

func inspectCommand(keys backend.Keys) command {
	return inspectScript.call(3, keys.Lock, keys.Counter, keys.Queue)
}

func withdrawCommand(r backend.WithdrawRequest) command {
	if r.KeepFor > 0 {
		return keepCommand(r.Owner, r.KeepFor)
	}
	return withdrawScript.call(3, r.Keys.Lock, r.Keys.Counter, r.Keys.Waiters(), r.Holder, r.UpTo)
}

// asWithdrawals converts releases to requests for Withdraw, which frees a lock without granting it
// to the next waiter.
func asWithdrawals(reqs []backend.ReleaseRequest) []backend.WithdrawRequest {
	withdrawals := make([]backend.WithdrawRequest, len(reqs))
	for i, r := range reqs {
		withdrawals[i] = backend.WithdrawRequest{Owner: r.Owner, UpTo: backend.AllFences, KeepFor: r.KeepFor}
	}
	return withdrawals
}

func repairCommand(r backend.RepairRequest) command {
	r.Label = repairLabel(r)
	return mendScript.call(2, r.Keys.Lock, r.Keys.Counter, r.Value(), r.TTL.Milliseconds(), r.LastID, counterTTLAt(r.Owner, r.LastID))
}

func repairLabel(r backend.RepairRequest) string {
	if r.Kept {
		return r.Label + " " // a trailing space means "released, but locked until it expires"; see keep.lua
	}
	return r.Label
}
