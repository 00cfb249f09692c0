package fencedlock

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Hooks observe a [Locker], for metrics and traces. Every field may be nil. Each
// call of Acquired is followed by one of either Released or Lost when the lock
// ends, and these are never called without it, so a gauge of held locks stays
// right.
//
// ctx has the values of the context that the lock was acquired with, such as a
// trace or a tenant, and never ends; it is kept for as long as the lock.
//
// Acquired, AcquireFailed, Contended, Claimed, Healed, Refused and Released run on the
// goroutine of the caller, or on one that it waits for, and delay it. The others run on
// goroutines of the Locker, several at once and in no order, and delay neither
// renewals nor the end of a lease; a call may still be under way when Close
// returns. The hooks for renewals run on eight goroutines at most: while all of
// those are busy, further calls wait in memory.
//
// Hooks may call the Locker and its locks. A hook that panics on the goroutine of the
// caller leaves no lock behind; on one of the Locker's, it ends the program.
type Hooks struct {
	// Acquired is called when a lock was acquired and every store has claimed.
	Acquired func(ctx context.Context, f fencedstore.Fence, a Acquisition)
	// AcquireFailed is called when an acquire ends without the lock, for whatever reason:
	// err is what the caller gets, [ErrHeld] from TryAcquire included, or the reason why
	// [Locker.Elect] tries again. Calls that are refused before anything is sent, such as
	// for an invalid argument, are not reported.
	AcquireFailed func(ctx context.Context, resource string, err error)
	// Contended is called once for every acquire that finds the resource held.
	Contended func(ctx context.Context, err *HeldError)
	// Claimed is called when a store has claimed; store is its index in
	// Options.Stores, and took is how long the claim took.
	Claimed func(ctx context.Context, f fencedstore.Fence, store int, took time.Duration)
	// Refused is called when a store knows a newer fence and refuses to claim.
	Refused func(ctx context.Context, f fencedstore.Fence, store int, err error)
	// Healed is called when f has taken the place of a fence that a store refused
	// because of mark: Redis has lost data, or an operator has raised the marks.
	Healed func(ctx context.Context, f fencedstore.Fence, mark int64)
	// Released is called when the holder has released the lock, even if Redis did
	// not confirm that; held is for how long it was held.
	Released func(ctx context.Context, f fencedstore.Fence, held time.Duration)
	// Lost is called once for every lock that ends before its release, also when the
	// release finds that out.
	Lost func(ctx context.Context, err *LostError)
	// Renewed is called when Redis confirmed a renewal; the lease then lasts for
	// remaining.
	Renewed func(ctx context.Context, f fencedstore.Fence, remaining time.Duration)
	// RenewFailed is called for every renewal that failed; the lock is not
	// lost yet.
	RenewFailed func(ctx context.Context, f fencedstore.Fence, err error)
}

// Acquisition is how a lock was acquired.
type Acquisition struct {
	// Waited is how long it took, claims included.
	Waited time.Duration
	// Attempts is how often Redis was asked.
	Attempts int
}

// values are those of the context that k was acquired with.
func (k *Lock) values() context.Context { return context.WithoutCancel(k.parent) }

// logs reports whether lines of level are wanted. Frequent events check it before they
// build a line, which would cost allocations.
func (k *Lock) logs(level slog.Level) bool { return k.l.opts.Logger.Enabled(k.parent, level) }

// log writes a line about k. Every line names its fence and label.
func (k *Lock) log(level slog.Level, text string, f fencedstore.Fence, more ...any) {
	if !k.logs(level) {
		return
	}
	attrs := append([]any{"fence", f, "label", k.terms.label}, more...)
	k.l.opts.Logger.Log(k.values(), level, "fencedlock: "+text, attrs...)
}

// enableHooks makes the Released and Lost hooks fire for all locks. If one has ended, it
// returns that one and enables none.
func (l *Locker) enableHooks(locks ...*Lock) (lost *Lock) {
	s := &l.scheduler
	s.Lock()
	defer s.Unlock()
	if i := slices.IndexFunc(locks, func(k *Lock) bool { return k.err != nil }); i >= 0 {
		return locks[i]
	}
	for _, k := range locks {
		k.public = true
	}
	return nil
}

func (k *Lock) tellAcquired(a Acquisition) {
	if k.logs(slog.LevelDebug) {
		k.log(slog.LevelDebug, "acquired", k.fence, "waited", a.Waited, "attempts", a.Attempts)
	}
	if h := k.l.opts.Hooks.Acquired; h != nil {
		h(k.values(), k.fence, a)
	}
}

func (k *Lock) tellAcquireFailed(err error) {
	if k.logs(slog.LevelDebug) {
		k.log(slog.LevelDebug, "not acquired", k.asker(), "err", err)
	}
	if h := k.l.opts.Hooks.AcquireFailed; h != nil {
		h(k.values(), k.fence.Resource, err)
	}
}

// asker is the fence of k without its ID, which may be set at any moment while k waits.
func (k *Lock) asker() fencedstore.Fence {
	return fencedstore.Fence{Resource: k.fence.Resource, Holder: k.fence.Holder}
}

func (k *Lock) tellContended(err *HeldError) {
	k.log(slog.LevelDebug, "contended", k.asker(), "by", err.FenceID, "holder", err.Label, "ttl", err.TTL)
	if h := k.l.opts.Hooks.Contended; h != nil {
		h(k.values(), err)
	}
}

func (k *Lock) tellClaimed(store int, took time.Duration) {
	k.log(slog.LevelDebug, "claimed", k.fence, "store", store, "took", took)
	if h := k.l.opts.Hooks.Claimed; h != nil {
		h(k.values(), k.fence, store, took)
	}
}

func (k *Lock) tellRefused(store int, err error) {
	k.log(slog.LevelWarn, "a store refused to claim", k.fence, "store", store, "err", err)
	if h := k.l.opts.Hooks.Refused; h != nil {
		h(k.values(), k.fence, store, err)
	}
}

func (k *Lock) tellHealed(mark int64) {
	k.log(slog.LevelWarn, "took a fence above that of a store: Redis has lost data, or the mark was raised", k.fence, "mark", mark)
	if h := k.l.opts.Hooks.Healed; h != nil {
		h(k.values(), k.fence, mark)
	}
}

// tellEnd tells how a lock ended when its holder released it with err: released or lost.
func (k *Lock) tellEnd(err error) {
	if lost, ok := errors.AsType[*LostError](err); ok {
		go k.tellLost(lost)
		return
	}
	k.tellReleased(k.l.now().mono - k.since.mono)
}

func (k *Lock) tellReleased(held time.Duration) {
	if !k.public {
		return
	}
	if k.logs(slog.LevelDebug) {
		k.log(slog.LevelDebug, "released", k.fence, "held", held)
	}
	if h := k.l.opts.Hooks.Released; h != nil {
		h(k.values(), k.fence, held)
	}
}

func (k *Lock) tellLost(err *LostError) {
	if !k.public {
		return // the error of Acquire says so
	}
	k.log(slog.LevelWarn, "lost", err.Fence, "reason", err.Reason.String(), "err", err.Err)
	if h := k.l.opts.Hooks.Lost; h != nil {
		h(k.values(), err)
	}
}

// observe tells of renewals.
func (l *Locker) observe(batch []*renewal) {
	for _, r := range batch {
		switch {
		case r.err != nil && r.lock.Err() != nil: // its loss was reported
		case r.err != nil:
			r.lock.log(slog.LevelWarn, "renewal failed", r.of, "err", r.err)
			if h := l.opts.Hooks.RenewFailed; h != nil {
				h(r.lock.values(), r.of, r.err)
			}
		case r.answer.verdict == renewed && r.left > 0:
			r.tellRenewed()
		}
	}
}

func (r *renewal) tellRenewed() {
	if r.lock.logs(slog.LevelDebug) {
		r.lock.log(slog.LevelDebug, "renewed", r.of, "remaining", r.left)
	}
	if h := r.lock.l.opts.Hooks.Renewed; h != nil {
		h(r.lock.values(), r.of, r.left)
	}
}
