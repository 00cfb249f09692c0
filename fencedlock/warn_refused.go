package fencedlock

import (
	"context"
	"log/slog"
	"sync"

	"github.com/fenced-go/fenced/fencedlock/internal/quota"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

const refusedWarning = "the lock is still held, but a store has refused its fence: " +
	"after fenced raise, fenced forget or a restore, release the lock and acquire it again; " +
	"otherwise check that the store is among the lock's Stores, " +
	"and that no program with another Redis or prefix locks the same name"

// warnIfRefused warns if we still hold the lock, but a store has refused its fence. It runs after
// renewals, and warns at most once for each lock.
func (k *Lock) warnIfRefused(fenceID int64) {
	refusal := k.refusal.Load()
	if refusal == nil || k.Err() != nil || k.refusalLogged.Swap(true) {
		return
	}
	if k.mayWarn(&k.locker.refusedWarnings) {
		k.events().warnOfMistake(refusedWarning, fenceID, slog.Any("err", *refusal))
	}
}

// NoteRefusal implements bridge.Listener. It ignores the fence of DoTx's transaction, whose refusal
// the function cannot ignore.
func (l lockLease) NoteRefusal(f fencedstore.Fence, refusal error) {
	if f == l.lock.fence {
		l.lock.refusal.Store(&refusal)
	}
}

// mayWarn reports whether k may log a warning. One cause can make many locks warn at once. So if the
// warnings go to slog.Default, limit caps their number. If Options.Logger is set, it gets them all.
func (k *Lock) mayWarn(limit *quota.Names) bool {
	return k.locker.opts.Logger != noLogger || limit.Allow(k.fence.Resource, k.locker.now().Mono)
}

var observeRefusals = sync.OnceFunc(func() {
	remember := func(_ context.Context, _ fencedstore.Fence, refusal error) { bridge.ReportRefusal(refusal) }
	fencedstore.Observe(fencedstore.Observer{WriteRefused: remember})
})
