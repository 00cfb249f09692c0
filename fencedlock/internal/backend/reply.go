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
	Held     Status = "held"   // by another owner
	Queued   Status = "queued" // held, and the caller has a place in the queue
	Behind   Status = "behind" // the proposal is not above the counter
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

// LockInfo describes a lock without its secret.
type LockInfo struct {
	FenceID int64
	Label   string
	TTL     time.Duration // negative if it never expires
	Kept    bool          // released, and kept locked for KeepFor
}

// Grant is a fence, and how many IDs after it are reserved for the same process.
type Grant struct {
	FenceID  int64
	Reserved int
}

// MaxReserved bounds Grant.Reserved in replies.
const MaxReserved = 1000

// ParseGrant parses "<fence> [<reserved>]", as in replies and wake-ups.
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
	Status   Status
	Grant    Grant    // if Granted
	Current  LockInfo // if Held or Queued
	Position int      // if Queued: how many are ahead
	Counter  int64    // if Behind
	// SentAt is when the deciding round began, for a backend that may need several.
	SentAt clock.Instant
	// Undecided comes with Absent if nodes of a quorum have failed, and their votes could have granted
	// the request. It names those nodes.
	Undecided error
}

// Snapshot is the state of one resource.
type Snapshot struct {
	Held bool
	LockInfo
	Queued  int
	Counter int64
	Nodes   []NodeSnapshot // of a quorum
}

// NodeSnapshot is one Voter's view of a resource.
type NodeSnapshot struct {
	Addr string
	Result[Snapshot]
}

// Identity distinguishes the runs of a server.
type Identity struct {
	RunID  string
	Uptime time.Duration
}
