package fencedlock

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/shorten"
)

// Status is what Redis knows about one resource at one instant.
type Status struct {
	// Resource is the name of the lock, without Options.Prefix.
	Resource string
	// Held says that the resource is locked. Otherwise FenceID, Label, Since, Kept and TTL are
	// zero.
	Held bool
	// FenceID is the holder's fence ID as Redis knows it, and the argument of
	// [Locker.ForceRelease]. The actual ID may be higher: a Locker can pass the lock among its own
	// callers up to seven times without telling Redis, adding one each time.
	FenceID int64
	// Label is the label of the holder with FenceID. For a [Ticket], it begins with "ticket of ".
	Label string
	// Since is when the lock was acquired, by the holder's clock: see [fencedstore.Fence.Time].
	Since time.Time
	// Kept is as in [HeldError].
	Kept bool
	// TTL is as in [HeldError].
	TTL time.Duration
	// Queued is the length of the resource's wait queue in Redis. All waiters of one Locker count
	// as one, and waiters with Options.Unfair are not counted. It is always 0 for a quorum.
	Queued int
	// Newest is the highest fence ID that Redis has issued, or has reserved for a Locker's waiters.
	// It is 0 if Redis has forgotten the ID.
	Newest int64
	// Nodes has each quorum node's answer, in the order given to NewQuorum, or is nil. A lock that
	// only a minority of the nodes report appears here, but not in Held.
	Nodes []NodeStatus
}

// NodeStatus is what one node of a quorum knows about one resource.
type NodeStatus struct {
	// Node is the node's address.
	Node string
	// Err says why the node did not answer. The fields below are then zero.
	Err error
	// Held, FenceID, Label, Kept and TTL are as in Status.
	Held    bool
	FenceID int64
	Label   string
	Kept    bool
	TTL     time.Duration
	// Newest is the highest fence ID that the node has accepted or reserved.
	Newest int64
}

// String describes the status in one line.
func (s Status) String() string {
	if !s.Held {
		return fmt.Sprintf("%q is free, %d queued", shorten.Text(s.Resource), s.Queued)
	}
	by := ""
	if s.Label != "" {
		by = " (" + s.Label + ")"
	}
	text := fmt.Sprintf("%q is held by fence %d%s since %s, %v left, %d queued",
		shorten.Text(s.Resource), s.FenceID, by, s.Since.UTC().Format(time.RFC3339), s.TTL, s.Queued)
	if s.Kept {
		text += "; the holder has released the lock, but it is kept"
	}
	return text
}

// Inspect returns who holds resource and how long the queue is. It changes nothing. Its
// errors are those of [Locker.Acquire] without ErrHeld.
func (l *Locker) Inspect(ctx context.Context, resource string) (Status, error) {
	if err := l.checkCall(ctx, "inspect", resource); err != nil {
		return Status{}, err
	}
	return l.inspect(ctx, resource, backend.NewKeys(l.opts.Prefix, resource))
}

// inspect reads the state of keys, which belong to resource, and retries transient failures.
func (l *Locker) inspect(ctx context.Context, resource string, keys backend.Keys) (Status, error) {
	var result backend.Result[backend.Snapshot]
	err := l.withRetries(ctx, "inspect", resource, func(ctx context.Context) error {
		result = l.backend.Inspect(ctx, []backend.Keys{keys})[0]
		return result.Err
	})
	if err != nil {
		return Status{}, err
	}
	return publicStatus(strings.Clone(resource), result.Reply), nil
}

// List yields the status of every held resource whose name begins with start, once and in any
// order. It walks through all keys with SCAN, on every primary of a Cluster, and may miss locks
// that change meanwhile.
//
// An error ends the sequence. Errors are those of [Locker.Inspect], plus [ErrConfig] if a Cluster's
// client is wrapped, for example in an AutoPipeliner.
func (l *Locker) List(ctx context.Context, start string) iter.Seq2[Status, error] {
	start = strings.Clone(start) // the iterator may run after the caller has reused the memory
	return func(yield func(Status, error) bool) {
		if err := l.list(ctx, start, func(s Status) bool { return yield(s, nil) }); err != nil {
			yield(Status{}, err)
		}
	}
}

func (l *Locker) list(ctx context.Context, start string, yield func(Status) bool) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	if l.tasks.Stopped() {
		return ErrClosed
	}
	seen := map[string]struct{}{}
	var failed error
	err := l.backend.Scan(ctx, backend.LockPattern(l.opts.Prefix, start), func(names []string) bool {
		found, err := l.inspectAll(ctx, names, seen)
		if err != nil {
			failed = err
			return false
		}
		for i := range found {
			if found[i].Held && !yield(found[i]) {
				return false
			}
		}
		return true
	})
	if failed == nil {
		failed = publicError("list", "", err)
	}
	return scanError(ctx, "list", "", failed)
}

// scanError adds the error of ctx to that of a scan, which may be nil.
func scanError(ctx context.Context, op, resource string, failed error) error {
	if isCancellation(ctx, failed) {
		return joinErrors(op, resource, contextError(ctx))
	}
	if failed != nil && ctx.Err() != nil {
		return joinErrors(op, resource, contextError(ctx), failed)
	}
	return failed
}

// inspectAll inspects the lock keys that are not in seen, in one round trip.
func (l *Locker) inspectAll(ctx context.Context, names []string, seen map[string]struct{}) ([]Status, error) {
	var resources []string
	var keys []backend.Keys
	for _, name := range names {
		resource, ok := backend.ResourceOf(l.opts.Prefix, name)
		if _, twice := seen[name]; ok && !twice {
			seen[name] = struct{}{}
			resources = append(resources, resource)
			keys = append(keys, backend.NewKeys(l.opts.Prefix, resource))
		}
	}
	found := make([]Status, len(keys))
	for i, result := range l.inspectOnce(ctx, keys...) {
		if result.Err != nil {
			return nil, publicError("inspect", resources[i], result.Err)
		}
		found[i] = publicStatus(resources[i], result.Reply)
	}
	return found, nil
}

// inspectOnce reads the state of resources in one request, without retries.
func (l *Locker) inspectOnce(ctx context.Context, keys ...backend.Keys) []backend.Result[backend.Snapshot] {
	ctx, cancel := l.requestContext(ctx)
	defer cancel()
	return l.backend.Inspect(ctx, keys)
}

func publicStatus(resource string, s backend.Snapshot) Status {
	status := Status{Resource: resource, Held: s.Held, FenceID: s.FenceID, Label: s.Label, Kept: s.Kept, TTL: s.TTL, Queued: s.Queued, Newest: s.Counter}
	if s.Held {
		status.Since = fencedstore.Fence{ID: s.FenceID}.Time()
	}
	for _, n := range s.Nodes {
		status.Nodes = append(status.Nodes, NodeStatus{
			Node: n.Addr, Err: publicCause("inspect", resource, n.Err), Newest: n.Reply.Counter,
			Held: n.Reply.Held, FenceID: n.Reply.FenceID, Label: n.Reply.Label, Kept: n.Reply.Kept, TTL: n.Reply.TTL,
		})
	}
	return status
}
