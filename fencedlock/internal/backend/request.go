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
	Holder  string // secret
	Label   string
	Session Session
	// CounterTTL is how long the counter stays after this owner's grant, beyond its lead over
	// the clock; 0 for the default.
	CounterTTL time.Duration
}

// LockRef identifies a granted lock as the backend stores it.
type LockRef struct {
	Owner
	FenceID int64
	Legacy  LegacyKey
}

// LegacyKey is a lock's key at the servers of another lock library.
type LegacyKey struct {
	Session Session // nil until the key is requested; from then on a release removes it
	FenceID int64   // part of the key's value; 0 until it is held, and renewals include it
}

// Value is the content of the lock's key.
func (r LockRef) Value() string {
	return r.Holder + ":" + strconv.FormatInt(r.FenceID, 10) + ":" + r.Label
}

// QueueEntry is an owner's place in the queue. It is immutable.
type QueueEntry struct {
	// Waker names the channel for its wake-up, and is empty if it polls. See grant.lua.
	Waker string
	// TTL is that of the request.
	TTL time.Duration
	// Replaces is the owner's previous entry, whose position this one takes. It may be nil.
	Replaces *QueueEntry
}

// Update returns the entry that follows e, which may be nil.
func (e *QueueEntry) Update(waker string, ttl time.Duration) *QueueEntry {
	switch {
	case e == nil:
		return &QueueEntry{Waker: waker, TTL: ttl}
	case e.Waker == waker && e.TTL == ttl:
		return e
	}
	return &QueueEntry{Waker: waker, TTL: ttl, Replaces: &QueueEntry{Waker: e.Waker, TTL: e.TTL}}
}

// Value is the element in the queue's list.
func (e *QueueEntry) Value(o Owner) string {
	return o.Holder + ":" + e.Waker + ":" + strconv.FormatInt(e.TTL.Milliseconds(), 10) + ":" + o.Label
}

// AcquireRequest asks for a lock.
type AcquireRequest struct {
	Owner
	TTL      time.Duration
	Proposal int64       // the clock's fence, to issue unless the counter is ahead
	MinFence int64       // the lowest fence that the stores accept, or 0
	Entry    *QueueEntry // joins the queue if the lock is held; may be nil
	// From, if not nil, is the holder to take the lock from. The fence is then exactly the higher
	// of Proposal and MinFence, and a free lock is not taken.
	From *Owner
}

// RenewRequest extends a lease to TTL.
type RenewRequest struct {
	LockRef
	TTL time.Duration
	// OnRenewed may be nil. A backend whose batch can wait for another request calls it as soon as
	// the result of this request is Renewed, on the goroutine that has called Renew.
	OnRenewed func()
}

// ReleaseRequest ends the owner's lock, whatever its fence.
type ReleaseRequest struct {
	LockRef
	TTL      time.Duration // of the lease
	Proposal int64         // the clock's fence, for the next waiter
	KeepFor  time.Duration // if positive, the resource stays locked that long
	Entry    *QueueEntry   // leaves the queue; may be nil
	Foreign  bool          // another process took the lock, so the Session knows nothing of it
}

// ForceRequest takes over the lock with the given fence.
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
	// Ticket is the owner's rank among the waiters, lowest first, or 0 if it does not wait.
	Ticket int64
	Waker  string // as in QueueEntry
	From   *Owner // as in AcquireRequest
}

// AllFences as an upper bound matches every fence. The owner is done, and leaves the queue too.
const AllFences = math.MaxInt64

// WithdrawRequest removes the owner's lock from a Voter if its fence is at most UpTo.
type WithdrawRequest struct {
	Owner
	UpTo    int64
	KeepFor time.Duration // as in ReleaseRequest
}

// RepairRequest copies a lock that a majority has to a Voter.
type RepairRequest struct {
	LockRef
	TTL    time.Duration
	LastID int64 // the highest reserved fence
	Kept   bool  // as in LockInfo
}
