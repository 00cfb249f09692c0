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

// Durability says where a new lock has to be kept, besides in the memory of the
// primary, before Acquire returns it. The zero value asks for nothing.
//
// It makes it less likely that a failover or a restart forgets a lock. It does not make
// it impossible: the replica that is promoted may be one that lacks the lock, and nothing
// helps against a server that comes back empty. Renewals do not wait for this: if a
// promoted replica has missed one, the lease ends earlier there, by no more than
// Options.RenewEvery, unless the next renewal gets through first. What makes a forgotten
// lock harmless is Options.Stores.
//
// It needs a *[redis.Client] or a *[redis.ClusterClient]; with others, and with
// [NewQuorum], it is refused.
type Durability struct {
	// Replicas is how many replicas must have received the lock (WAIT).
	Replicas int
	// AllReplicas asks for every replica that is connected, and at least for
	// Replicas or one. It costs a round trip more.
	AllReplicas bool
	// Local asks for the lock to be in the append-only file of the primary, synced
	// to its disk (WAITAOF, from Redis 7.2 on). Replicas must then have synced it,
	// too. All these servers need appendfsync always: with everysec they sync once
	// a second, so many calls of Acquire would fail with ErrNotReplicated, and the
	// others would take half a second. A server without appendonly is an
	// [ErrConfig].
	Local bool
	// Timeout is how long to wait for that, from 1 ms to MaxReplicationTimeout.
	// The default is DefaultReplicationTimeout. While too few replicas answer, it also
	// takes this long to learn that the resource is held.
	Timeout time.Duration
}

// ErrNotReplicated says that a new lock was not kept in enough places in time,
// and was given back. Facts: *NotReplicatedError.
var ErrNotReplicated = errors.New("fencedlock: not replicated")

// NotReplicatedError is an [ErrNotReplicated].
type NotReplicatedError struct {
	// Resource is what was asked for.
	Resource string
	// Want and Got are how many replicas had to have the lock, and how many did.
	Want, Got int
	// WantLocal and GotLocal say the same of the primary's disk.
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
