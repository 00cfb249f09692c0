package fencedlock

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// usage is what a lock knows about the use of its fence, for the warning that it has guarded nothing.
// The first lock stands for a set.
type usage struct {
	claimed    atomic.Bool // the holder has got the lock, and it has stores
	askedFence atomic.Bool
	inFunction atomic.Bool // the holder is the function of Do or a variant
	// parent is the last argument of Lock.Context, or nil if the holder has not asked for the context.
	parent atomic.Pointer[context.Context]
	// watch is set while the lock can tell whether a guard has run.
	watch atomic.Pointer[bridge.GuardWatch]
}

// trackUsage is called when the locks are acquired.
func (a *acquisition) trackUsage() {
	first := a.members[0].lock
	wantsWarnings := a.locker.opts.mistakeLogger().Enabled(first.events().observer().ctx, slog.LevelWarn)
	if len(first.stores) == 0 || !wantsWarnings {
		return
	}
	first.usage.claimed.Store(true)
	if a.tx != nil || !bridge.AnyReportsGuards(first.stores) { // DoTx always guards
		return
	}
	fences := make([]fencedstore.Fence, len(a.members))
	for i, m := range a.members {
		fences[i] = m.lock.fence
	}
	first.usage.watch.Store(bridge.WatchGuards(fences))
}

// stopWatching also excuses a holder that has asked for the context, and has run no guard yet.
func (u *usage) stopWatching() {
	if w := u.watch.Swap(nil); w != nil {
		w.Stop()
	}
}

// isUnused reports whether the lock is known to have guarded nothing.
func (u *usage) isUnused() bool {
	if u.parent.Load() == nil {
		// A holder that takes only the fence may pass it to another process.
		return u.claimed.Load() && !u.askedFence.Load()
	}
	w := u.watch.Load()
	return w != nil && !w.Guarded()
}

// checkUsage warns of an unused lock when the holder's work is over. Work that was cut short may
// not have reached its first query.
func (k *Lock) checkUsage(cutShort bool) {
	if cutShort {
		k.usage.stopWatching()
	}
	unused := k.usage.isUnused()
	k.usage.stopWatching()
	if unused && k.locker.unusedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(unusedWarning, k.fence.ID)
	}
}

// checkUsageAtRelease excuses a holder whose context has ended during the work.
func (k *Lock) checkUsageAtRelease(wasLost bool) {
	parent := k.usage.parent.Load()
	wasCancelled := parent != nil && (*parent).Err() != nil
	k.checkUsage(wasLost || wasCancelled)
}

// checkUsageAtLoss provides for a lock that is never released.
func (k *Lock) checkUsageAtLoss(reason Reason) {
	switch {
	case k.usage.inFunction.Load(): // the function's result decides
	case reason == HeldTooLong:
		k.checkUsage(false)
	default:
		k.usage.stopWatching()
	}
}

const unusedWarning = "the lock guarded no write: if the job has sent SQL queries, " +
	"they lack the context from Do or Lock.Context, or their database handle is not wrapped; " +
	"if the job never sends SQL, leave the database out of its call's AcquireOptions.Stores"
