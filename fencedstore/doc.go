// Package fencedstore defines the contract of a fenced store: one that itself
// refuses the writes of a holder that has lost its lock.
//
// A lock cannot do that. Its holder may be paused for longer than the lease, and then carry on;
// [docs/guarantees.md] shows the sequence.
//
// Every tenure has a [Fence]. Its holder claims the fence at the store before reading
// anything, and shows it with every write. The store keeps one high-water mark per
// resource, the newest fence claimed, and compares.
//
// # Guarantees
//
// Once a newer holder's claim has returned, no older holder changes the resource, whatever the lock
// service, clocks, networks or garbage collectors do, as long as the store keeps its data. That
// holds even against a lock service that hands out arbitrary IDs, because the store decides. The
// Publish of package s3compat has an exception, which its comment describes.
//
// # What it does not do
//
// Only what checks the fence is protected. An email is not protected, nor is a call to a service
// that ignores the fence. Two stores cannot be fenced in one atomic step. What a holder read before
// its claim may have changed since.
//
// # Errors
//
// [ErrStale], [ErrFenceReused] and [ErrNotClaimed] are refusals: nothing happened.
// [ErrInvalidArgument], [ErrInvalidFence] and [ErrNoFence] are mistakes of the caller, and the call
// has no effect. [ErrUnknownOutcome] is neither success nor failure: the call may or may not have
// taken effect.
//
// # Writing an adapter
//
// An adapter implements [Claimer], and has the write methods that suit its store. It passes the
// result of each write to [ReportWrite], which feeds metrics and alerts. In its tests, wrap it as a
// [Store] and run package storetest, whose cases each check one rule of this contract. There are
// adapters in postgres, mysql, s3compat, filestore, redisstore and memstore. httpfence carries fences to
// other services, and leader issues them without Redis.
//
// [docs/guarantees.md]: https://github.com/fenced-go/fenced/blob/main/docs/guarantees.md
package fencedstore
