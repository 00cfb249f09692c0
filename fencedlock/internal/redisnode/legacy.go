package redisnode

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

// Legacy is a [backend.Backend] whose locks also hold the plain SET NX key of another lock
// library, at a majority of that library's servers. Renew and Release act on both keys, so
// one lease covers both.
type Legacy struct {
	backend.Backend
	nodes              []*Node
	lockPrefix, prefix string
	requests           *task.Group // which may outlive their call
}

// NewLegacy wraps b, whose keys begin with lockPrefix. The legacy key of a resource is prefix
// and its name.
func NewLegacy(b backend.Backend, lockPrefix string, nodes []*Node, prefix string) *Legacy {
	return &Legacy{Backend: b, nodes: nodes, lockPrefix: lockPrefix, prefix: prefix, requests: task.NewGroup()}
}

// keyOf returns the legacy key of lock in the form of a lock, so that the scripts of locks
// renew, keep and remove it. Its value has a hash in place of the secret holder.
func (l *Legacy) keyOf(lock backend.LockRef) backend.LockRef {
	resource, _ := backend.ResourceOf(l.lockPrefix, lock.Keys.Lock)
	hash := sha256.Sum256([]byte(lock.Holder))
	owner := backend.Owner{Keys: backend.Keys{Lock: l.prefix + resource}, Holder: hex.EncodeToString(hash[:16]), Label: "fenced"}
	return backend.LockRef{Owner: owner, FenceID: 1}
}

// Take takes the legacy key of lock, and replies Granted or Held. After Held or an error it
// has removed the key from the servers that it could reach.
func (l *Legacy) Take(ctx context.Context, lock backend.LockRef, ttl time.Duration) (backend.AcquireReply, error) {
	key := l.keyOf(lock)
	left := make(chan time.Duration, len(l.nodes))
	v := l.broadcast(ctx, 1, backend.Granted, func(ctx context.Context, n *Node) statusResults {
		text, err := n.exec(ctx, legacyScript.call(1, key.Keys.Lock, key.Value(), ttl.Milliseconds()))
		if err != nil {
			return backend.FailAll[backend.Status](1, err)
		}
		reply, err := parseLegacy(text)
		if reply.Status == backend.Held {
			left <- reply.Current.TTL
		}
		return statusResults{{Reply: reply.Status, Err: err}}
	})[0]
	if v.yes >= l.majority() {
		return backend.AcquireReply{Status: backend.Granted}, nil
	}
	if v.yes > 0 { // or the votes could stay split
		l.release(ctx, []backend.WithdrawRequest{{Owner: key.Owner, UpTo: key.FenceID}})
	}
	if v.yes+v.no < l.majority() {
		return backend.AcquireReply{}, v.err
	}
	return backend.AcquireReply{Status: backend.Held, Current: backend.LockInfo{TTL: <-left}}, nil
}

func parseLegacy(text string) (backend.AcquireReply, error) {
	if text == string(backend.Granted) {
		return backend.AcquireReply{Status: backend.Granted}, nil
	}
	left, held := strings.CutPrefix(text, "held ")
	ms, err := strconv.ParseInt(left, 10, 64)
	if !held || err != nil || ms < -1 {
		return backend.AcquireReply{}, unexpected(text)
	}
	ttl := time.Duration(min(ms, maxReplyTTL.Milliseconds())) * time.Millisecond
	return backend.AcquireReply{Status: backend.Held, Current: backend.LockInfo{TTL: ttl}}, nil
}

// Renew implements [backend.Locks]. A lock is renewed only if its legacy key is, too.
func (l *Legacy) Renew(ctx context.Context, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	var indexes []int
	var keys []backend.RenewRequest
	for i, req := range reqs {
		if req.Legacy == backend.LegacyHeld {
			indexes, keys = append(indexes, i), append(keys, backend.RenewRequest{LockRef: l.keyOf(req.LockRef), TTL: req.TTL})
		}
	}
	renewed := make(chan []votes, 1)
	go func() {
		renewed <- l.broadcast(ctx, len(keys), backend.Renewed, func(ctx context.Context, n *Node) statusResults { return n.Renew(ctx, keys) })
	}()
	results := l.Backend.Renew(ctx, reqs)
	for i, v := range <-renewed {
		switch r := &results[indexes[i]]; {
		case v.yes >= l.majority() || r.Err == nil && r.Reply != backend.Renewed:
		case l.isLost(v):
			*r = backend.Result[backend.Status]{Reply: v.refusal}
		default:
			*r = backend.Result[backend.Status]{Err: cmp.Or(r.Err, backend.MarkApplied(v.err))}
		}
	}
	return results
}

// Release implements [backend.Locks]. The legacy keys go first, so that the next holder finds
// them free, but they get only half of the time.
func (l *Legacy) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	var indexes []int
	var keys []backend.WithdrawRequest
	for i, req := range reqs {
		if req.Legacy != backend.LegacyNone {
			key := l.keyOf(req.LockRef)
			indexes, keys = append(indexes, i), append(keys, backend.WithdrawRequest{Owner: key.Owner, UpTo: key.FenceID, KeepFor: req.KeepFor})
		}
	}
	end, _ := ctx.Deadline()
	released := l.release(deadline.Within(ctx, time.Until(end)/2), keys)
	results := l.Backend.Release(ctx, reqs)
	for i, v := range released {
		switch r := &results[indexes[i]]; {
		case r.Err != nil || v.yes+v.no < l.majority():
			*r = backend.Result[backend.Status]{Err: backend.MarkApplied(cmp.Or(r.Err, v.err))} // one of the two may be gone
		case r.Reply == backend.Released && reqs[indexes[i]].Legacy == backend.LegacyHeld && l.isLost(v):
			r.Reply = v.refusal
		}
	}
	return results
}

func (l *Legacy) release(ctx context.Context, keys []backend.WithdrawRequest) []votes {
	return l.broadcast(ctx, len(keys), backend.Released, func(ctx context.Context, n *Node) statusResults {
		return execEach(ctx, n, keys, withdrawCommand, parseReleased)
	})
}

// Close implements [backend.Backend].
func (l *Legacy) Close() {
	l.requests.Stop()
	l.requests.Wait()
	l.Backend.Close()
}

// votes are the answers of the servers to one request.
type votes struct {
	yes, no int
	refusal backend.Status // one of the noes
	err     error          // why some server gave neither; a transient error if there is one
}

func (v *votes) add(r backend.Result[backend.Status], success backend.Status) {
	switch {
	case r.Err == nil && r.Reply == success:
		v.yes++
	case r.Err == nil:
		v.no, v.refusal = v.no+1, r.Reply
	case !backend.IsTransient(v.err):
		v.err = r.Err
	}
}

func (l *Legacy) majority() int { return len(l.nodes)/2 + 1 }

// isLost reports whether the caller cannot have the key at a majority.
func (l *Legacy) isLost(v votes) bool { return v.no > len(l.nodes)-l.majority() }

// broadcast sends a batch of n requests to all servers. It returns when a majority has
// confirmed each, when all have answered, or when ctx ends.
func (l *Legacy) broadcast(ctx context.Context, n int, success backend.Status, send func(context.Context, *Node) statusResults) []votes {
	all := make([]votes, n)
	if n == 0 {
		return all
	}
	end, _ := ctx.Deadline()
	replies := make(chan statusResults, len(l.nodes))
	for _, node := range l.nodes {
		l.requests.Go(func() { replies <- send(deadline.DetachUntil(ctx, end), node) })
	}
	armed, cancel := deadline.Arm(ctx)
	defer cancel()
	for range l.nodes {
		var results statusResults
		select {
		case results = <-replies:
		case <-armed.Done():
			results = backend.FailAll[backend.Status](n, backend.NoReply(armed.Err()))
		}
		for i, r := range results {
			all[i].add(r, success)
		}
		if !slices.ContainsFunc(all, func(v votes) bool { return v.yes < l.majority() }) {
			break
		}
	}
	return all
}
