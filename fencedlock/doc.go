// Package fencedlock acquires locks in Redis that carry a fence: a number that
// grows with every tenure, and that a store can check.
//
// A lock says who should work. It cannot stop a holder that is paused for longer than its lease,
// and then carries on. A store that checks the fence can: [docs/guarantees.md] shows how.
//
// Most programs need only [New] and [Locker.Do]:
//
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//	...
//	err = locker.Do(ctx, "invoices", nil, func(ctx context.Context, f fencedstore.Fence) error {
//		return store.Write(ctx, f, "invoice/7", []byte("30"))
//	})
//
// Do acquires the lock, claims its fence at every store, calls the function, and releases the lock.
// The function's context carries the fence, and ends when the lock is lost. To do these steps
// yourself, use [Locker.Acquire] and [Lock.Context]. [DoTx] is a cheaper Do for one Postgres transaction.
// [HandOver] and [Locker.DoTicket] pass a held lock to another process.
//
// # Guarantees
//
// As long as Redis keeps its data, and its clock is not set ahead, at most one holder
// believes that it has a resource. A holder counts its lease from just before it sent the command,
// less a margin of 1 % and 2 ms. It uses the monotonic or the wall clock, whichever has advanced
// further. When that time has passed the lock is lost, whatever Redis or the network do. Clocks of
// different machines are never compared.
//
// Fence IDs of a resource grow with every tenure. A new ID is one more than the
// greatest of these: the counter in Redis, the client's clock in microseconds, and
// the mark of any store that refused an older fence. So IDs keep growing even when
// Redis loses its data, provided that a store has claimed the earlier IDs, or that the clients'
// clocks are not far behind. The safety of writes does not depend on this: the store decides.
//
// Every key expires. A lock lasts for its lease, a queue for 30 seconds after a waiter last asked,
// and a counter for Options.CounterTTL after the last acquisition. A counter that is ahead of the
// clock lasts longer by that much. A holder that is killed blocks others for one TTL.
//
// # Waiting
//
// [Locker.Acquire] queues when the resource is held, and is served in the order
// of arrival. A release grants the lock to the first in the queue in the same
// step, and tells it:
//
//	holder A            Redis                    waiter B             waiter C
//	                    A, queue B C
//	release ──────────▶ B for half a second ───▶ wake-up
//	                    B for its TTL     ◀───── confirm
//	                    C for half a second ◀─── release
//	                                        ─────────────────────────▶ wake-up
//
// B confirms the grant before its work begins. A waiter whose process has died is skipped. A waiter
// that is stopped, or whose wake-up was lost, delays the others by at most half a second, or by its
// TTL if that is shorter. Waiters also poll, so that nothing depends on wake-ups alone. While the
// holder stays the same, they poll every two seconds and when its lease would end.
//
// The queue is kept in Redis: if Redis loses its data, the order is lost, too. A
// waiter that Redis took for dead, because its connection broke, rejoins at the
// end of the queue. TryAcquire never queues and never overtakes: a free resource that has waiters
// goes to the first waiter.
//
// Waiters of one Locker share a place in the queue, which stays when one of them gives up. They
// pass the lock to each other in memory, for up to eight turns in a row. Each turn has its own
// fence.
//
// # Outages
//
// Renewals are retried until the lease ends, on a new connection if the client's pool gives
// no reply. Waiters wait until their context ends, or for [Options.MaxOutage]. Without that
// option, a login that is refused for 10 s ends their wait. A release that fails continues
// in the background.
//
// # Quorum
//
// [NewQuorum] keeps the same locks at a majority of three or more independent
// servers, for when one server, even with replicas, is not enough. Any minority of
// them may be down; calls do not wait for it. The client proposes a fence, and a
// node accepts it only if it is above every fence that the node has accepted
// before:
//
//	holder A             node 1        node 2        node 3 (down)
//	propose 41 ────────▶ 41 ✓    ────▶ 41 ✓    ────▶
//	A has fence 41
//	propose 42 (by B) ─▶ held by A ──▶ held by A
//	release ───────────▶ free    ────▶ free
//	propose 41 (late) ─▶ refused
//
// A node that has restarted may have forgotten what it accepted, so it does not
// vote until it has been up for the TTL (a second at least) plus two seconds; see
// [Options.NodesPersist] and [Options.Lossy]. Waiters are served in the order in
// which they began to wait, by their own clocks. [Locker.Inspect] shows what each
// node says.
//
// # What it does not do
//
// Only writes that check the fence are protected. When a lock is lost, its context ends, but the
// function keeps running until it returns. If Redis has a maxmemory-policy that evicts keys, it
// evicts locks too.
//
// # Several locks
//
// [Locker.DoMany] and [Locker.AcquireMany] take several locks, all or none, and cannot
// deadlock. Calls of Do can also be nested: the inner context carries the
// fences of both. Nest them in the byte order of their names, because
// deadlocks are not detected: two callers that each hold what the other waits for go on
// waiting until a context ends.
//
// [Locker.DoAny] and [Locker.AcquireAny] take whichever of several locks is free, so that at
// most that many callers work at once.
//
// Locks are not reentrant. Waiting for a resource that the call's own context holds is an
// [ErrReentrant].
//
// # Hand-over
//
// [HandOver] turns a held lock into a [Ticket], and [Locker.DoTicket] takes it in another process,
// with a higher fence. The stores accept the sender's fence until the receiver has claimed, so give
// both Lockers the same stores. For [Hooks], a hand-over or a return to the ticket is a release,
// and taking a ticket is an acquire. [Locker.ForceRelease] ends a ticket.
//
// A failover can lose a ticket. It can also lose an acceptance, so that the ticket works again; the
// stores then refuse one of the receivers. [Options.Durability] applies to both steps, and makes
// that rarer. [NewQuorum] lists the limits of tickets in a quorum.
//
// # Moving from another library
//
// redsync and redislock use other keys, so their holders and a Locker's do not exclude each
// other. Set [Options.Legacy] while both run. Their names correspond as follows:
//
//	redsync                 bsm/redislock              fencedlock
//	New(pool)               New                        New
//	New(pools...)                                      NewQuorum
//	LockContext             Obtain, RetryStrategy      Do, or Acquire and Lock.Context
//	TryLockContext          Obtain                     TryDo, or TryAcquire and Lock.Context
//	WithTries               LimitRetry                 a deadline on the context of Acquire
//	WithExpiry              the ttl argument           Options.TTL, or AcquireOptions.MaxHold
//	ExtendContext           Refresh                    automatic
//	Until                   TTL                        Lock.Remaining
//	UnlockContext           Release                    Lock.Release, which Do calls
//	ErrTaken, ErrFailed     ErrNotObtained             ErrHeld
//	ErrLockAlreadyExpired   ErrLockNotHeld             ErrLost, and the context ends
//	                        Metadata                   Options.Label
//
// # Keys and rights
//
// The keys of a resource begin with <prefix>{<resource>}, so that all are in one Cluster slot.
// Braces and % in the name are escaped as %XX. The keys end in:
//
//   - :lock, which holds holder:fence:label
//   - :fence, the counter
//   - :queue, the waiters; on a node of a quorum, :waiters
//   - :forced, which tells the old holder of a forced release
//   - :passed, on a node of a quorum: the newest fence that was handed over
//
// A node of a quorum also lists the quorums that use it in <prefix>quorums. A Locker with waiters
// listens on the channel <prefix>wake:<id>, or in a Cluster of Redis 7 or newer on
// <prefix>{<resource>}:wake:<id>. [docs/redis.md] has the ACL rights.
//
// # Errors
//
// Match these with [errors.Is]; [docs/errors.md] has their remedies.
//
//   - [ErrHeld]: somebody else has the lock, which is normal.
//   - [ErrLost]: this holder had the lock and has lost it.
//   - [ErrTicketGone]: a ticket was already used, or has ended.
//   - [ErrUnavailable]: Redis is down, loading, failing over, full or busy, and retries have not
//     helped.
//   - [ErrConfig]: retries cannot help until somebody corrects the configuration.
//   - [ErrInvalidArgument] and [ErrClosed]: a mistake of the caller.
//
// If a reply of Redis was lost, an error of Acquire can also match [fencedstore.ErrUnknownOutcome].
// The resource may then stay locked for one TTL, although nobody holds it. The same error from a
// store is about that store's claim or write.
//
// # Concurrency
//
// A [Locker] and a [Lock] are safe for concurrent use. An idle Locker has no goroutine.
//
// While it holds locks, however many, a Locker has one goroutine and one timer, and a few more
// goroutines during renewals. From the first wait until a minute after the last, it has a goroutine
// and a connection for wake-ups; in a Cluster or a quorum, one of each for every node. A quorum
// also has a goroutine for each node during a call, and some that withdraw late grants. Calls that
// wait for slots share a goroutine for each slot.
//
// [docs/errors.md]: https://github.com/fenced-go/fenced/blob/main/docs/errors.md
// [docs/guarantees.md]: https://github.com/fenced-go/fenced/blob/main/docs/guarantees.md
// [docs/redis.md]: https://github.com/fenced-go/fenced/blob/main/docs/redis.md
package fencedlock
