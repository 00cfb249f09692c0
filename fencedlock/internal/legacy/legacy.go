// Package legacy makes locks also hold the plain SET NX key of another lock library.
//
// That library's servers form a second quorum, which votes, repairs and cleans up as the
// lock's own does. Renew and Release act on both keys, so one lease covers both.
package legacy

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

// Backend is a [backend.Backend] whose locks can take a legacy key.
type Backend struct {
	backend.Backend
	old                backend.Backend
	lockPrefix, prefix string
	now                clock.Clock
	gaps               gaps
}

// New wraps b, whose keys begin with lockPrefix. old is the backend on the other library's servers,
// where a resource's key is prefix+resource.
func New(b backend.Backend, lockPrefix string, old backend.Backend, prefix string, now clock.Clock) *Backend {
	return &Backend{Backend: b, old: old, lockPrefix: lockPrefix, prefix: prefix, now: now}
}

// keyState is the state of one legacy key.
type keyState struct {
	old     backend.Session
	takenAt time.Duration // when Take last ran; needs no mutex, since it is read only once the key is held
}

// NewKeySession returns the Session for a [backend.LegacyKey].
func (b *Backend) NewKeySession() backend.Session { return &keyState{old: b.old.NewSession()} }

func keyStateOf(lock backend.LockRef) *keyState {
	s, _ := lock.Legacy.Session.(*keyState)
	return s
}

// keyOf returns the LockRef by which b.old knows the legacy key of lock. The holder is hashed, so
// that the other library's servers never see the secret.
func (b *Backend) keyOf(lock backend.LockRef) backend.LockRef {
	resource, _ := backend.ResourceOf(b.lockPrefix, lock.Keys.Lock)
	hash := sha256.Sum256([]byte(lock.Holder))
	owner := backend.Owner{Keys: backend.Keys{Lock: b.prefix + resource}, Holder: hex.EncodeToString(hash[:16]), Label: "fenced", Session: keyStateOf(lock).old}
	return backend.LockRef{Owner: owner, FenceID: lock.Legacy.FenceID}
}

// Take requests the legacy keys of locks, and replies Granted or Held.
func (b *Backend) Take(ctx context.Context, locks []backend.LockRef, ttl time.Duration) []backend.Result[backend.AcquireReply] {
	reqs := make([]backend.AcquireRequest, len(locks))
	for i, lock := range locks {
		reqs[i] = backend.AcquireRequest{Owner: b.keyOf(lock).Owner, TTL: ttl}
	}
	results := b.old.Acquire(ctx, reqs)
	for _, lock := range locks {
		keyStateOf(lock).takenAt = b.now().Mono
	}
	return results
}

// Renew implements [backend.Locks]. A lock is renewed only if its legacy key is, too.
func (b *Backend) Renew(ctx context.Context, reqs []backend.RenewRequest) []backend.Result[backend.Status] {
	var indexes []int
	var keys []backend.RenewRequest
	reqs = slices.Clone(reqs)
	for i, req := range reqs {
		if req.Legacy.FenceID != 0 {
			indexes = append(indexes, i)
			reqs[i].OnRenewed = nil // do not report success early: renewing the legacy key may still fail
			keys = append(keys, backend.RenewRequest{LockRef: b.keyOf(req.LockRef), TTL: req.TTL})
		}
	}
	renewed := make(chan []backend.Result[backend.Status], 1)
	go func() { renewed <- b.old.Renew(ctx, keys) }()
	results := b.Backend.Renew(ctx, reqs)
	for i, key := range <-renewed {
		r := &results[indexes[i]]
		lockLost := r.Err == nil && r.Reply != backend.Renewed
		switch {
		case key.Reply == backend.Renewed || lockLost:
		case key.Err == nil:
			*r = key
		default:
			*r = backend.Result[backend.Status]{Err: cmp.Or(r.Err, backend.MarkMaybeApplied(key.Err))}
		}
	}
	return results
}

// Release implements [backend.Locks]. It releases the legacy keys first, so that the next holder
// finds them free. That step may use only half of the time until ctx's deadline.
func (b *Backend) Release(ctx context.Context, reqs []backend.ReleaseRequest) []backend.Result[backend.Status] {
	var indexes []int
	var keys []backend.ReleaseRequest
	for i, req := range reqs {
		if req.Legacy.Session == nil {
			continue
		}
		indexes = append(indexes, i)
		keys = append(keys, backend.ReleaseRequest{LockRef: b.keyOf(req.LockRef), TTL: req.TTL, KeepFor: req.KeepFor})
		if req.Legacy.FenceID != 0 {
			b.gaps.record(req.Keys.Lock, b.now().Mono-keyStateOf(req.LockRef).takenAt)
		}
	}
	end, _ := ctx.Deadline()
	released := b.old.Release(deadline.Within(ctx, time.Until(end)/2), keys)
	results := b.Backend.Release(ctx, reqs)
	for i, key := range released {
		switch r := &results[indexes[i]]; {
		case r.Err != nil || key.Err != nil:
			// Despite the error, the lock or its legacy key may have been released.
			*r = backend.Result[backend.Status]{Err: backend.MarkMaybeApplied(cmp.Or(r.Err, key.Err))}
		case r.Reply == backend.Released && keys[i].FenceID != 0:
			*r = key
		}
	}
	return results
}

// Gap returns how long to wait before retaking a contended legacy key, so that users of the old
// library get a chance. The call resets the gap to 0.
func (b *Backend) Gap(keys backend.Keys) time.Duration { return b.gaps.take(keys.Lock) }

// Capabilities implements [backend.Backend].
func (b *Backend) Capabilities() backend.Capabilities {
	c := b.Backend.Capabilities()
	c.RepairsOnRenew = c.RepairsOnRenew || b.old.Capabilities().RepairsOnRenew
	return c
}

// Close implements [backend.Backend].
func (b *Backend) Close() {
	b.old.Close()
	b.Backend.Close()
}
