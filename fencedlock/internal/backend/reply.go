package backend

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedstore"
)

// Status is the kind of a reply. Its values are the words that the scripts return.
type Status string

// The kinds of reply.
const (
	Granted  Status = "granted"
	Held     Status = "held"   // another owner has the lock
	Queued   Status = "queued" // held, and the caller has a place in the queue
	Behind   Status = "behind" // the proposed fence is not above the newest one issued
	Renewed  Status = "renewed"
	Released Status = "released"
	Absent   Status = "absent" // there is no lock
	Taken    Status = "taken"  // the lock is not the caller's
	Forced   Status = "forced"
)

// Result is the outcome of one request of a batch. With an error, Reply is zero.
type Result[T any] struct {
	Reply T
	Err   error
}

// FailAll returns n results with err.
func FailAll[T any](n int, err error) []Result[T] {
	return slices.Repeat([]Result[T]{{Err: err}}, n)
}

// LockInfo describes a lock. It omits the holder ID, which is secret.
type LockInfo struct {
	FenceID int64
	Label   string
	TTL     time.Duration // negative if it never expires
	Kept    bool          // released, but still locked because of ReleaseRequest.KeepFor
}

// Grant is the fence of a granted lock. The IDs from FenceID+1 to FenceID+Reserved are set aside
// for other waiters in the same process.
type Grant struct {
	FenceID  int64
	Reserved int
}

// MaxReserved bounds Grant.Reserved in replies.
const MaxReserved = 1000

// ParseGrant parses a fence ID and an optional count of reserved IDs, such as "42" or "42 7".
// Script replies and wake-up messages use this format.
func ParseGrant(text string) (Grant, bool) {
	text, rest, more := strings.Cut(text, " ")
	id, err := fencedstore.ParseID(text)
	reserved := 0
	if more && err == nil {
		reserved, err = strconv.Atoi(rest)
	}
	if err != nil || reserved < 0 || reserved > MaxReserved || id > math.MaxInt64-MaxReserved {
		return Grant{}, false
	}
	return Grant{FenceID: id, Reserved: reserved}, true
}

// AcquireReply answers a request that may grant a lock.
type AcquireReply struct {
	Status  Status
	Grant   Grant    // the new lock's fence; set if Status is Granted
	Current LockInfo // the other owner's lock; set if Status is Held or Queued
	// Position is the number of waiters ahead of the caller. A single Redis sets it with Status
	// Queued, and the quorum backend with Status Held.
	Position int
	Counter  int64 // the newest fence issued; set if Status is Behind
	// SentAt is when a quorum began the round of voting that granted the lock. Other backends leave
	// it zero.
	SentAt clock.Instant
	// Undecided says that a hand-over failed (Status is Absent), but might have succeeded if all
	// quorum nodes had been available. The error names the unavailable nodes.
	Undecided error
	// Split says that a quorum has refused the request (Status is Held), although the caller led
	// the vote, and no other owner had enough votes to keep a lock.
	Split bool
}

// Snapshot is the state of one resource.
type Snapshot struct {
	Held bool
	LockInfo
	Queued  int
	Counter int64
	Nodes   []NodeSnapshot // each node's view; nil unless the backend is a quorum
}

// NodeSnapshot is one Voter's view of a resource.
type NodeSnapshot struct {
	Addr string
	Result[Snapshot]
}

// Identity identifies a Redis server process. RunID changes with every restart.
type Identity struct {
	RunID  string
	Uptime time.Duration
}
