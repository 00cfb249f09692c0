// Package fencedlock acquires locks in Redis that carry a fence: a number that
// grows with every tenure, and that a store can check.
//
// A lock says who should work. It cannot stop a holder that is paused for longer
// than its lease, then wakes up and carries on. The store can, if it knows the
// fence: docs/guarantees.md shows how.
//
// [Locker.Do] is the short way: it acquires, has every store of [Options.Stores]
// claim, calls a function with a context that carries the fence and ends when the
// lock is lost, and releases. To do these steps yourself, use [Locker.Acquire] and
// [Lock].
//
// # Guarantees
//
// As long as Redis keeps its data, and its clock is not set ahead, at most one holder
// believes that it has a resource. A holder counts its lease from just before it sent the
// command, by whichever of the monotonic and the wall clock has advanced further, and
// takes off 1 % and 2 ms as a margin. The lease is then over, whatever Redis or the
// network do. Clocks of different machines are never compared.
//
// Fence IDs of a resource grow with every tenure. A new ID is one more than the
// greatest of these: the counter in Redis, the client's clock in microseconds, and
// the mark of any store that refused an older fence. So IDs keep growing even when
// Redis loses its data, provided that a store was told of them or that the
// clients' clocks are not far behind. The safety of writes does not depend on
// this: the store decides.
//
// Every key carries a TTL: a lock for its lease, a queue for 30 seconds after
// the last of its waiters has asked, a counter for [Options.CounterTTL] after the last
// acquisition. A holder that is killed blocks others for one TTL.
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
// B confirms the grant before its work begins. A waiter whose process has died is
// skipped; one that does not answer, because it is stopped or its wake-up was lost,
// delays the others by half a second at most, or by its TTL if that is shorter. Waiters
// also ask now and then, so that nothing depends on wake-ups alone: behind a holder that
// stays, every two seconds and when its lease ends.
//
// The queue is kept in Redis: if Redis loses its data, the order is lost, too. A
// waiter that Redis took for dead, because its connection broke, rejoins at the
// end of the queue. Waiters of one Locker share a place: when the one that took it gives
// up, the next of them keeps it. TryAcquire never queues and never overtakes: a free
// resource that others wait for goes to the first of them.
//
// # Outages
//
// Renewals are retried until the lease ends, on a new connection if the client's pool gives
// no reply. Waiters wait until their context ends, or for [Options.MaxOutage]. A release
// that fails continues in the background.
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
// It does not protect what does not check the fence. It does not stop a
// function whose lock was lost; it ends its context. An evicting maxmemory-policy
// of Redis evicts locks as well.
//
// # Several locks
//
// [Locker.DoMany] and [Locker.AcquireMany] take several locks, all or none, and cannot
// deadlock. Calls of Do can also be nested: the inner context carries the
// fences of both. Nest them in the byte order of their names, because
// deadlocks are not detected: two callers that each hold what the other waits for go on
// waiting until a context ends.
//
// Locks are not reentrant. Waiting for a resource that the call's own context holds is an
// [ErrReentrant].
//
// # Moving from another library
//
// redsync and redislock use other keys, so their holders and a Locker's do not exclude each
// other. Set [Options.Legacy] while both run.
//
// # Keys and rights
//
// The keys of a resource are <prefix>{<resource>}:lock, :fence and :queue, with % and
// braces in its name escaped as %XX, so that all are in one Cluster slot. The lock holds
// holder:fence:label. After a forced release, the key :forced tells the old holder why it
// lost the lock. A node of a quorum has :waiters in place of :queue, and lists the quorums
// that use it in <prefix>quorums. The channel of a Locker that has waiters is <prefix>wake:<id>; in a
// Cluster from Redis 7 on, <prefix>{<resource>}:wake:<id>. docs/redis.md has the ACL
// rights.
//
// # Errors
//
// [ErrHeld]: somebody else has the lock, which is normal. [ErrLost]: this holder had the
// lock and has lost it. [ErrUnavailable]: Redis could not serve the call, even after some
// retries, because it is down, loading, failing over, full or busy. [ErrConfig]: retrying
// is of no use until somebody corrects the configuration. [ErrInvalidArgument] and
// [ErrClosed] are mistakes of the caller, found before anything is sent.
// [ErrNotReplicated] and [ErrFenceMismatch] come with [Options.Durability] and
// [Locker.ForceRelease]. If an answer of Redis was lost, an error of Acquire also matches
// [fencedstore.ErrUnknownOutcome]: the resource may stay locked for one TTL although
// nobody holds it. If it was a store's answer, the error is about that store's claim or
// write instead.
//
// # Concurrency
//
// A [Locker] and a [Lock] are safe for concurrent use. A Locker with locks has one
// goroutine and one timer, and a few more goroutines while renewals are under way,
// whatever the number of locks. From the first wait until a minute after the last
// one it has another goroutine and a connection for wake-ups, in a Cluster or a quorum
// one for each node. Otherwise it has none. A quorum has a goroutine for each node while a
// call is under way, and some that undo what a node granted too late.
package fencedlock
