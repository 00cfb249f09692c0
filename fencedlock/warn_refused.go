package fencedlock

import (
	"context"
	"log/slog"
	"sync"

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
	refusal := bridge.LastRefusal(k.events().fence(fenceID))
	if refusal == nil || k.Err() != nil || k.refusalLogged.Swap(true) {
		return
	}
	// Many locks may be refused at once, so rate-limit warnings that go to the default logger.
	hasLogger := k.locker.opts.Logger != noLogger
	if hasLogger || k.locker.refusedWarnings.Allow(k.fence.Resource, k.locker.now().Mono) {
		k.events().warnOfMistake(refusedWarning, fenceID, slog.Any("err", refusal))
	}
}

var observeRefusals = sync.OnceFunc(func() {
	remember := func(_ context.Context, _ fencedstore.Fence, refusal error) { bridge.ReportRefusal(refusal) }
	fencedstore.Observe(fencedstore.Observer{WriteRefused: remember})
})
