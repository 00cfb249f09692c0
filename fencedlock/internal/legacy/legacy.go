// Package legacy makes a lock also hold its "legacy key": the plain SET NX key that another lock
// library uses for the same resource.
//
// The Redis servers with those keys are treated as a separate quorum. Renew and Release act on both
// keys, so one lease covers both.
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
)

// Backend wraps a [backend.Backend] so that a lock can also hold another lock library's key for the
// same resource.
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

// keyState is the value stored in [backend.LegacyKey.Session].
type keyState struct {
	old backend.Session
	// takenAt is when Take last ran. It needs no mutex, because nothing reads it until Take has
	// succeeded.
	takenAt time.Duration
}

// NewKeySession returns the Session for a [backend.LegacyKey].
func (b *Backend) NewKeySession() backend.Session { return &keyState{old: b.old.NewSession()} }

func keyStateOf(lock backend.LockRef) *keyState {
	s, _ := lock.Legacy.Session.(*keyState)
	return s
}

// keyOf converts lock to a reference to the old lock library's key for the same resource. The
// holder ID is a secret, so only its hash is stored in that key.
func (b *Backend) keyOf(lock backend.LockRef) backend.LockRef {
	resource, _ := backend.ResourceOf(b.lockPrefix, lock.Keys.Lock)
	hash := sha256.Sum256([]byte(lock.Holder))
	owner := backend.Owner{Keys: backend.Keys{Lock: b.prefix + resource}, Holder: hex.EncodeToString(hash[:16]), Label: "fenced", Session: keyStateOf(lock).old}
	return backend.LockRef{Owner: owner, FenceID: lock.Legacy.FenceID}
}

// Take tries to acquire the other library's key for each lock. It replies Granted or Held.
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

// Renew implements [backend.Locks]. If a lock also holds the other library's key, both must be
// renewed for the request to succeed.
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
	firstHalf, cancel := context.WithTimeout(ctx, time.Until(end)/2)
	defer cancel()
	released := b.old.Release(firstHalf, keys)
	results := b.Backend.Release(ctx, reqs)
	for i, key := range released {
		switch r := &results[indexes[i]]; {
		case r.Err != nil || key.Err != nil:
			// Despite the error, one or both releases may have taken effect.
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
	c.TimesOutRequests = false // the requests for legacy keys need a deadline
	return c
}

// Close implements [backend.Backend].
func (b *Backend) Close() {
	b.old.Close()
	b.Backend.Close()
}
