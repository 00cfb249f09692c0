package backend

import (
	"math"
	"strconv"
	"time"
)

// Session is a backend's private state for one Owner. Callers only pass it on.
type Session any

// Owner is one contender for one resource.
type Owner struct {
	Keys    Keys
	Holder  string // secret ID that proves ownership of the lock
	Label   string
	Session Session
	// CounterTTL is how long Redis keeps the fence counter after a grant; 0 means
	// DefaultCounterTTL. A counter that is ahead of the clock is kept longer.
	CounterTTL time.Duration
}

// LockRef identifies a granted lock as the backend stores it.
type LockRef struct {
	Owner
	FenceID int64
	Legacy  LegacyKey
}

// LegacyKey is the Redis key that another lock library uses for the same resource. A holder takes
// that key too, to exclude the other library's users.
type LegacyKey struct {
	// Session is nil until we first try to take the other library's key. If Session is set, Release
	// removes that key along with the lock.
	Session Session
	// FenceID is the fence stored in the other library's key, or 0 until we hold that key. If it is
	// set, Renew extends that key along with the lock.
	FenceID int64
}

// Value is the content of the lock's key.
func (r LockRef) Value() string {
	return r.Holder + ":" + strconv.FormatInt(r.FenceID, 10) + ":" + r.Label
}

// QueueEntry is an owner's place in the queue. It is immutable.
type QueueEntry struct {
	// Waker names the Pub/Sub channel that wakes the waiter. It is empty if the waiter only polls.
	// See grant.lua.
	Waker string
	// TTL is the lease that the waiter asks for.
	TTL time.Duration
	// Replaces is the owner's previous entry, whose position this one takes. It may be nil.
	Replaces *QueueEntry
}

// Update returns an entry with the given waker and ttl that takes over e's position in the queue. e
// may be nil.
func (e *QueueEntry) Update(waker string, ttl time.Duration) *QueueEntry {
	switch {
	case e == nil:
		return &QueueEntry{Waker: waker, TTL: ttl}
	case e.Waker == waker && e.TTL == ttl:
		return e
	}
	return &QueueEntry{Waker: waker, TTL: ttl, Replaces: &QueueEntry{Waker: e.Waker, TTL: e.TTL}}
}

// Value encodes e, the entry of owner o, as an element of the Redis list that stores the queue.
func (e *QueueEntry) Value(o Owner) string {
	return o.Holder + ":" + e.Waker + ":" + strconv.FormatInt(e.TTL.Milliseconds(), 10) + ":" + o.Label
}

// AcquireRequest asks for a lock and a new fence, with a lease of TTL.
type AcquireRequest struct {
	Owner
	TTL      time.Duration
	Proposal int64       // the client's clock in µs; the new fence is at least this high
	MinFence int64       // the lowest acceptable fence, such as a store's mark + 1; or 0
	Entry    *QueueEntry // the entry to enqueue if the lock is held; may be nil
	// From, if set, makes the request a hand-over: the lock passes directly from that holder to
	// Owner. If there is no lock to pass, the reply is Absent.
	//
	// The fence of a hand-over is max(Proposal, MinFence). Only a quorum may choose a higher fence.
	From *Owner
}

// RenewRequest extends a lease to TTL.
type RenewRequest struct {
	LockRef
	TTL time.Duration
	// OnRenewed is an optional callback that reports success without waiting for the rest of the
	// batch. A backend may call it as soon as this request is Renewed, on the goroutine that called
	// Renew.
	OnRenewed func()
}

// ReleaseRequest ends the owner's lock, whatever its fence.
type ReleaseRequest struct {
	LockRef
	TTL      time.Duration // the length of the lock's lease
	Proposal int64         // the client's clock in µs, proposed as the next waiter's fence
	KeepFor  time.Duration // if positive, the resource stays locked that long
	Entry    *QueueEntry   // the owner's queue entry to remove; may be nil
	// Foreign says that another process may have created the lock, as in a hand-over. The quorum
	// backend then does not know which nodes have the lock, and sends the release to all of them.
	Foreign bool
}

// ForceRequest takes a lock from its holder and gives it to Owner, but only if the lock's current
// fence is FenceID.
type ForceRequest struct {
	Owner
	TTL     time.Duration
	FenceID int64
}

// ProposeRequest asks a Voter to accept exactly FenceID, and to reserve IDs up to LastID.
type ProposeRequest struct {
	Owner
	TTL             time.Duration
	FenceID, LastID int64
	// Rank is the owner's rank among the waiters, lowest first, or 0 if it does not wait.
	Rank  int64
	Waker string // names the Pub/Sub channel that wakes the waiter, if any
	From  *Owner // the holder that passes its lock to Owner, or nil
}

// AllFences is the WithdrawRequest.UpTo that removes the owner's lock whatever its fence. It also
// removes the owner from the waiters.
const AllFences = math.MaxInt64

// WithdrawRequest removes the owner's lock from a Voter if its fence is at most UpTo.
type WithdrawRequest struct {
	Owner
	UpTo    int64
	KeepFor time.Duration // if positive, the lock expires after this time instead of being deleted
}

// RepairRequest copies a lock to a Voter that lacks it. The lock must be held on a majority.
type RepairRequest struct {
	LockRef
	TTL time.Duration
	// LastID is the highest fence ID that was granted or reserved with the lock. The Voter raises
	// its fence counter to LastID, so that it cannot grant those IDs again.
	LastID int64
	// Kept says that the holder has released the lock, but asked for the resource to stay locked
	// for a while (ReleaseRequest.KeepFor).
	Kept bool
}
