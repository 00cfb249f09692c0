package redisnode

import (
	"context"
	"crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// LegacyVoter is a [backend.Voter] for the plain SET NX keys of another lock library. It writes
// values in the format of our own locks, so that our Lua scripts for renewing and releasing work on
// those keys too. There is no fence counter.
type LegacyVoter struct {
	*Node
	id string
}

// NewLegacyVoter returns a LegacyVoter on rdb, which may be any kind of client.
func NewLegacyVoter(rdb redis.UniversalClient, timeouts backend.Timeouts) *LegacyVoter {
	return &LegacyVoter{Node: New(rdb, timeouts, Durability{}), id: rand.Text()}
}

// Propose implements [backend.Voter].
func (v *LegacyVoter) Propose(ctx context.Context, reqs []backend.ProposeRequest) []backend.Result[backend.AcquireReply] {
	build := func(r backend.ProposeRequest) command {
		return legacyScript.call(1, r.Keys.Lock, r.Holder, r.FenceID, r.Label, r.TTL.Milliseconds())
	}
	return execEach(ctx, v.Node, reqs, build, func(r backend.ProposeRequest, text string) (backend.AcquireReply, error) {
		reply, err := parseLegacy(text)
		if reply.Status == backend.Granted {
			reply.Grant.FenceID = r.FenceID
		}
		return reply, err
	})
}

// Repair implements [backend.Voter].
func (v *LegacyVoter) Repair(ctx context.Context, reqs []backend.RepairRequest) []backend.Result[backend.Status] {
	build := func(r backend.RepairRequest) command {
		return legacyScript.call(1, r.Keys.Lock, r.Holder, r.FenceID, repairLabel(r), r.TTL.Milliseconds())
	}
	return execEach(ctx, v.Node, reqs, build, func(_ backend.RepairRequest, text string) (backend.Status, error) {
		switch reply, err := parseLegacy(text); {
		case err != nil:
			return "", err
		case reply.Status == backend.Granted:
			return backend.Renewed, nil
		}
		return backend.Taken, nil
	})
}

// Withdraw implements [backend.Voter].
func (v *LegacyVoter) Withdraw(ctx context.Context, reqs []backend.WithdrawRequest) []backend.Result[backend.Status] {
	return execEach(ctx, v.Node, reqs, withdrawLegacyCommand, parseReleased)
}

// Release implements [backend.Locks].
func (v *LegacyVoter) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	return v.Withdraw(ctx, asWithdrawals(reqs))
}

// Identify implements [backend.Voter]. It returns a constant run ID without asking the server, so
// restarts go unnoticed.
func (v *LegacyVoter) Identify(context.Context) (backend.Identity, error) {
	return backend.Identity{RunID: v.id}, nil
}

// Dials implements [backend.Voter].
func (*LegacyVoter) Dials() uint64 { return 0 }

func withdrawLegacyCommand(r backend.WithdrawRequest) command {
	if r.KeepFor > 0 {
		return keepCommand(r.Owner, r.KeepFor)
	}
	return withdrawScript.call(1, r.Keys.Lock, r.Holder, r.UpTo)
}

func parseLegacy(text string) (backend.AcquireReply, error) {
	if text == string(backend.Granted) {
		return backend.AcquireReply{Status: backend.Granted}, nil
	}
	left, held := strings.CutPrefix(text, "held ")
	ms, err := strconv.ParseInt(left, 10, 64)
	if !held || err != nil || ms < -1 {
		return backend.AcquireReply{}, unexpectedReply(text)
	}
	ttl := time.Duration(min(ms, maxReplyTTL.Milliseconds())) * time.Millisecond
	return backend.AcquireReply{Status: backend.Held, Current: backend.LockInfo{TTL: ttl}}, nil
}
