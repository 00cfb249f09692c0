package fencedlock

import (
	"errors"
	"fmt"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock/internal/redisnode"
)

// Defaults and limits of [Durability].
const (
	DefaultReplicationTimeout = 500 * time.Millisecond
	MaxReplicationTimeout     = 800 * time.Millisecond
)

// Durability makes Acquire wait until a new lock has reached replicas or the disk. The zero value
// asks for nothing.
//
// A failover or a restart is then less likely to lose the lock, but still can: the promoted replica
// may lack the lock, or a server may come back empty. Only Options.Stores makes a lost lock
// harmless.
//
// Renewals do not wait. If a promoted replica has missed a renewal, the lease ends there up to
// Options.RenewEvery early, unless the next renewal arrives first.
//
// It needs a *[redis.Client] or a *[redis.ClusterClient]; with others, and with
// [NewQuorum], it is refused.
type Durability struct {
	// Replicas is how many replicas must have received the lock (WAIT).
	Replicas int
	// AllReplicas waits for every connected replica, and for no fewer than Replicas or one. It
	// costs one more round trip.
	AllReplicas bool
	// Local waits until the primary has synced the lock to its append-only file (WAITAOF, Redis 7.2
	// or newer). The required replicas must then sync it too. All these servers need appendfsync
	// always: with everysec, many acquires would fail with ErrNotReplicated, and the others would
	// take half a second. A server without appendonly is an [ErrConfig].
	Local bool
	// Timeout is how long to wait for the replicas and the disk, from 1 ms to
	// MaxReplicationTimeout. The default is DefaultReplicationTimeout. While too few replicas
	// answer, it also takes this long to learn that the resource is held.
	Timeout time.Duration
}

// ErrNotReplicated says that a new lock did not reach the replicas or disks of Options.Durability
// in time, and was released. For details, use errors.As with *[NotReplicatedError].
var ErrNotReplicated = errors.New("fencedlock: not replicated")

// NotReplicatedError is an [ErrNotReplicated].
type NotReplicatedError struct {
	// Resource is what was asked for.
	Resource string
	// Want and Got are how many replicas had to have the lock, and how many did.
	Want, Got int
	// WantLocal says that the primary had to sync the lock to its disk, and GotLocal that it did.
	WantLocal, GotLocal bool
}

func (e *NotReplicatedError) Error() string {
	s := fmt.Sprintf("fencedlock: acquire %q: the lock reached %d of %d replicas", e.Resource, e.Got, e.Want)
	if e.WantLocal && !e.GotLocal {
		s += " and not the disk of the primary"
	}
	return s
}

// Is makes errors.Is(e, ErrNotReplicated) true.
func (e *NotReplicatedError) Is(target error) bool { return target == ErrNotReplicated }

func (d *Durability) complete(rdb redis.UniversalClient, commandTimeout time.Duration) error {
	if d.Timeout == 0 {
		d.Timeout = DefaultReplicationTimeout
	}
	switch {
	case d.Replicas < 0:
		return invalid("Options.Durability.Replicas", "must not be negative")
	case d.Timeout < time.Millisecond || d.Timeout > MaxReplicationTimeout:
		return invalid("Options.Durability.Timeout", fmt.Sprintf("is %v, it must be from 1ms to %v", d.Timeout, MaxReplicationTimeout))
	case !redisnode.Durability(*d).Enabled():
		return nil
	case d.Timeout >= commandTimeout:
		return invalid("Options.Durability.Timeout", fmt.Sprintf("is %v, it must be below the %v of Options.CommandTimeout", d.Timeout, commandTimeout))
	}
	switch rdb.(type) {
	case *redis.Client, *redis.ClusterClient:
		return nil
	}
	return invalid("Options.Durability", fmt.Sprintf("needs a *redis.Client or a *redis.ClusterClient, not a %T", rdb))
}
