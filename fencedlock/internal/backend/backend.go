// Package backend defines the lock service: its operations, keys, replies and errors. Packages
// redisnode and quorum implement it.
//
// Implementations are safe for concurrent use. Requests need a context with a deadline, except with
// [Capabilities.TimesOutRequests]. Requests are idempotent, so a caller may repeat one whose reply
// was lost. A method that takes a slice sends the requests as one batch, and returns one result for
// each, in order.
//
// A resource's counter is the Redis key with the newest fence issued. A proposal is the fence that
// a client asks for, normally its clock in microseconds.
package backend

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxBatch is the most requests to put into one round trip.
	MaxBatch = 256
	// MaxFence bounds fence IDs. A new fence must exceed the stores' marks, so without a bound, one
	// absurdly high mark could overflow the int64.
	MaxFence = 1 << 62
	// FirstLease is the initial TTL of a lock that Redis grants to a queued waiter. The waiter must
	// extend the lock within that time. The Lua scripts hard-code the same value.
	FirstLease = 500 * time.Millisecond
	// RecheckAfter is the delay before a release is sent a second time. An acquire that got no
	// reply may reach Redis after the first release, and take the lock.
	RecheckAfter = time.Second
	// DefaultCounterTTL is how long Redis keeps the fence counter of an unused resource.
	DefaultCounterTTL = time.Hour
)

// Backend is a lock service: one Redis deployment, or a quorum of servers.
type Backend interface {
	Locks
	// Acquire tries to take locks, and replies Granted, Held or Queued. If the owner already has
	// the lock, its lease is extended. A hand-over (see [AcquireRequest.From]) is never Queued, but
	// may get Absent (no lock to pass) or Behind (fence too low).
	Acquire(ctx context.Context, reqs []AcquireRequest) []Result[AcquireReply]
	// NewSession creates the state that the backend keeps for one Owner. Store it in Owner.Session.
	NewSession() Session
	// ServerOf returns the address of the server that stores key, without a round trip. It returns
	// "" for a single server or a quorum, and if the server is not known.
	ServerOf(key string) string
	// Capabilities returns the backend's features and limits, which never change.
	Capabilities() Capabilities
	// Timeouts returns the command and connect timeouts, which never change.
	Timeouts() Timeouts
	// Close waits for background work. Later requests are still served.
	Close()
}

// Locks are the operations on existing locks.
type Locks interface {
	// Renew replies Renewed, Absent or Taken. It never creates a lock or shortens a lease.
	Renew(ctx context.Context, reqs []RenewRequest) []Result[Status]
	// Release replies Released, Absent or Taken. A single Redis deployment grants the freed lock to
	// the first waiter; a quorum only wakes that waiter.
	Release(ctx context.Context, reqs []ReleaseRequest) []Result[Status]
	// Force replaces a lock's owner and keeps its fence. It replies Granted, Held or Absent.
	Force(ctx context.Context, req ForceRequest) (AcquireReply, error)
	// WasForced tells why locks were lost: it replies Forced if Force took the lock, otherwise
	// Absent.
	//
	// It is a separate request so that Renew touches only one key. A Cluster refuses multi-key
	// scripts while their hash slot migrates.
	WasForced(ctx context.Context, locks []LockRef) []Result[Status]
	// Inspect reads the state of resources.
	Inspect(ctx context.Context, keys []Keys) []Result[Snapshot]
	// DependsOnContext reports whether the client's go-redis hooks rewrite key differently
	// depending on the values in ctx. It sends nothing if there are no hooks.
	DependsOnContext(ctx context.Context, key string) (bool, error)
	// Scan yields batches of matching keys until yield returns false. A key may appear more than
	// once. Each SCAN has its own timeout, so ctx needs no deadline.
	Scan(ctx context.Context, pattern string, yield func(keys []string) bool) error
}

// Voter is one server of a quorum.
type Voter interface {
	Locks
	// Propose asks this server to grant a lock with a fence that the client chose. It replies
	// Granted, Held, Queued, or Behind if the fence is too low. A hand-over gets Absent if there is
	// no lock to pass.
	Propose(ctx context.Context, reqs []ProposeRequest) []Result[AcquireReply]
	// Withdraw deletes the owner's lock from this server. It replies Released, Absent or Taken.
	Withdraw(ctx context.Context, reqs []WithdrawRequest) []Result[Status]
	// Repair copies a held lock to this server. It replies Renewed if it created the copy,
	// otherwise Taken.
	Repair(ctx context.Context, reqs []RepairRequest) []Result[Status]
	// Identify asks which server process answers.
	Identify(ctx context.Context) (Identity, error)
	// Dials returns the number of connections opened so far. A connection is counted before its
	// first use.
	Dials() uint64
}

// Registry is a Voter that records which quorums use it.
type Registry interface {
	// Register records under key that a quorum uses this server, and returns the eight newest
	// records. A record is one line that begins with the quorum's ID. It replaces any older record
	// with that ID.
	Register(ctx context.Context, key, line string, ttl time.Duration) ([]string, error)
}

// Timeouts are the CommandTimeout and ConnectTimeout of the public Options.
type Timeouts struct {
	Command, Connect time.Duration
}

// Request returns the timeout for one request, including the time to connect.
func (t Timeouts) Request() time.Duration { return t.Connect + t.Command }

// Capabilities are the differences between backends that matter to their callers.
type Capabilities struct {
	// MaxTTL is the longest lease allowed, or 0 for any.
	MaxTTL time.Duration
	// RepairsOnRenew says that a renewal copies the lock to servers that lack it.
	RepairsOnRenew bool
	// UndoesLateGrants says that the backend cleans up by itself if a delayed request takes a lock
	// after its owner has given up.
	UndoesLateGrants bool
	// TimesOutRequests says that the backend ends each request within Timeouts.Request, so the
	// request's context needs no deadline. That saves a timer for each command of a shared pipeline.
	TimesOutRequests bool
}

// ForEachServer groups items by the server of their key, and calls f for the groups in
// parallel, so that a silent server delays no other.
func ForEachServer[T any](b Backend, items []T, key func(T) string, f func(items []T)) {
	groups := make(map[string][]T, 1)
	for _, item := range items {
		server := b.ServerOf(key(item))
		groups[server] = append(groups[server], item)
	}
	var wg sync.WaitGroup
	for _, group := range groups {
		if len(groups) == 1 {
			f(group)
		} else {
			wg.Go(func() { f(group) })
		}
	}
	wg.Wait()
}

// batchesInFlight is how many round trips ForEachBatch has under way for one server.
const batchesInFlight = 4

// ForEachBatch groups items by server, and calls send with batches of up to MaxBatch, a few in
// parallel. After send has failed for a server, that server's remaining batches go to skip instead.
func ForEachBatch[T any](b Backend, items []T, key func(T) string, send func(batch []T) error, skip func(batch []T, err error)) {
	ForEachServer(b, items, key, func(items []T) {
		if len(items) <= MaxBatch {
			_ = send(items)
			return
		}
		var failure atomic.Pointer[error]
		var wg sync.WaitGroup
		permits := make(chan struct{}, batchesInFlight)
		for batch := range slices.Chunk(items, MaxBatch) {
			permits <- struct{}{}
			wg.Go(func() {
				defer func() { <-permits }()
				if err := failure.Load(); err != nil {
					skip(batch, *err)
				} else if err := send(batch); err != nil {
					failure.Store(&err)
				}
			})
		}
		wg.Wait()
	})
}
