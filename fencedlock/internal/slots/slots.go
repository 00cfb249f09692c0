// Package slots implements AcquireAny, which locks any one resource from a list. Each resource in
// the list is called a slot. The package looks for a free slot, and queues the calls that find
// none. A slot is an ordinary lock, which the caller acquires through callbacks.
package slots

import (
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
	"github.com/fenced-go/fenced/fencedlock/internal/waitqueue"
)

// Config holds the Locker's components and options that this package uses.
type Config struct {
	Backend        backend.Backend
	Prefix         string
	CommandTimeout time.Duration
	Clock          clock.Clock
	Tasks          *task.Group
	Waiters        *waitqueue.Queues
}

// Slots holds the state that all AcquireAny calls of one Locker share. It is safe for concurrent
// use. L is the caller's type for an acquired lock.
type Slots[L any] struct {
	cfg Config
	// unresponsive is the set of Cluster servers that failed to answer when a search last contacted
	// them. Resources on these servers are tried last.
	unresponsive sync.Map

	mu       sync.Mutex // never held during a call into another part of the Locker
	queues   map[queueKey]*queue[L]
	stopping []*queue[L] // queues without waiters, whose goroutines may still be releasing slots
}

// New returns the Slots for one Locker. No goroutine starts until a call has to wait.
func New[L any](cfg Config) *Slots[L] {
	return &Slots[L]{cfg: cfg, queues: map[queueKey]*queue[L]{}}
}

func (s *Slots[L]) keys(slot string) backend.Keys { return backend.NewKeys(s.cfg.Prefix, slot) }

// Held describes the holder of a slot. It must have the same fields as fencedlock.HeldError, to
// which it is converted.
type Held struct {
	Resource, Label string
	TTL             time.Duration
	FenceID         int64
	Kept, Legacy    bool
}

func heldBy(slot string, by backend.LockInfo) *Held {
	return &Held{Resource: slot, Label: by.Label, TTL: by.TTL, FenceID: by.FenceID, Kept: by.Kept}
}

// state is the last known reason why a slot is unavailable: a holder, or an outage.
type state struct {
	held   *Held
	outage error
}

// States holds one state for each slot, in the order of the sorted names.
type States []state

// FirstToExpire returns a copy of the Held with the shortest TTL, or nil if no slot is known to be
// held.
func (states States) FirstToExpire() (first *Held) {
	for _, s := range states {
		if s.held == nil {
			continue
		}
		if first == nil || uint64(s.held.TTL) < uint64(first.TTL) { //nolint:gosec // a negative TTL never ends
			first = s.held
		}
	}
	if first == nil {
		return nil
	}
	return new(*first)
}

// Outage returns the index and the error of the first slot for which Redis is unavailable. The
// error is nil if there is no such slot.
func (states States) Outage() (int, error) {
	for i, s := range states {
		if s.outage != nil {
			return i, s.outage
		}
	}
	return 0, nil
}
