// Package backendtest provides an in-memory backend with fault injection, for tests in
// testing/synctest.
package backendtest

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/internal/retry"
)

// Hook runs around a call. Its error becomes the call's result.
type Hook func(ctx context.Context, c *Call) error

// Memory is a [Server] on a Model. Set its fields before use.
type Memory struct {
	// After runs after each call, and can lose its reply.
	After Hook
	// BeforeBatch runs before each method that takes a slice. Its error fails all requests.
	BeforeBatch func(ctx context.Context, calls []*Call) error
	// Router implements ServerOf.
	Router func(key string) string
	// ClockAhead is added to the uptime.
	ClockAhead time.Duration
	// Faults of Pub/Sub.
	RefuseSubscribe, DropMessages, SlowClose atomic.Bool

	mu       sync.Mutex
	model    *Model
	before   Hook
	counts   map[Op]int
	batches  int
	subs     []*subscription
	started  time.Time
	restarts int
	dials    uint64
}

// NewMemory returns an empty server that has been up for a day.
func NewMemory() *Memory {
	return &Memory{model: NewModel(), counts: map[Op]int{}, started: time.Now().Add(-24 * time.Hour)}
}

// ErrDown is the failure of a request that was not sent.
var ErrDown = &backend.TransientError{Err: errors.New("connection refused")}

// Timeouts are the defaults of a Locker.
var Timeouts = backend.Timeouts{Command: time.Second, Connect: 5 * time.Second}

// Hang blocks as a socket does: until its read timeout, or the deadline of ctx.
func Hang(ctx context.Context) error {
	end, _ := ctx.Deadline()
	retry.Sleep(min(time.Until(end), Timeouts.Command), nil, ctx.Done())
	return backend.NoReply(errors.New("i/o timeout"))
}

// Keys returns the keys of resource under the default prefix.
func Keys(resource string) backend.Keys { return backend.NewKeys("fenced:", resource) }

// Now is the time of a Memory.
func Now() time.Duration { return time.Duration(time.Now().UnixNano()) }

// Do runs c with the hooks, and stores its result.
func (m *Memory) Do(ctx context.Context, c *Call) {
	c.Reply, c.Err = backend.AcquireReply{}, nil
	if before := locked(m, func() Hook { return m.before }); before != nil {
		if c.Err = before(ctx, c); c.Err != nil {
			return
		}
	}
	m.Edit(func(model *Model) {
		m.counts[c.Op]++
		c.Reply, c.Err = model.Apply(Now(), c)
	})
	if m.After != nil {
		if err := m.After(ctx, c); err != nil {
			c.Reply, c.Snapshot, c.Err = backend.AcquireReply{}, backend.Snapshot{}, err
		}
	}
}

func locked[T any](m *Memory, read func() T) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return read()
}

// Edit calls f with the mutex held.
func (m *Memory) Edit(f func(*Model)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(m.model)
}

// Fault sets the hook that runs before each call. After an error the call is not executed.
func (m *Memory) Fault(before Hook) { m.Edit(func(*Model) { m.before = before }) }

// Delay is a Fault that only delays calls.
func (m *Memory) Delay(of func(*Call) time.Duration) {
	m.Fault(func(_ context.Context, c *Call) error {
		if d := of(c); d > 0 {
			time.Sleep(d)
		}
		return nil
	})
}

// Count returns how many calls of op were executed.
func (m *Memory) Count(op Op) int { return locked(m, func() int { return m.counts[op] }) }

// ResetCounts sets every Count to 0.
func (m *Memory) ResetCounts() { m.Edit(func(*Model) { clear(m.counts) }) }

// Batches counts the calls of methods that take a slice.
func (m *Memory) Batches() int { return locked(m, func() int { return m.batches }) }

// Wipe drops all keys.
func (m *Memory) Wipe() {
	m.Edit(func(old *Model) {
		m.model = NewModel()
		m.model.Listeners = old.Listeners
	})
}

// Restart brings the server back empty, with a new run ID and a new connection.
func (m *Memory) Restart() {
	m.Wipe()
	m.Edit(func(*Model) { m.restarts, m.dials, m.started = m.restarts+1, m.dials+1, time.Now() })
}

// Reconnect counts one more connection.
func (m *Memory) Reconnect() { m.Edit(func(*Model) { m.dials++ }) }

// Steal gives resource to another holder for an hour.
func (m *Memory) Steal(resource string) {
	keys := Keys(resource)
	m.Edit(func(model *Model) {
		model.Counters[keys.Counter]++
		model.Locks[keys.Lock] = Lock{Holder: "thief", FenceID: model.Counters[keys.Counter], Until: Now() + time.Hour}
	})
}

// SetCounter sets the counter of the resource "r".
func (m *Memory) SetCounter(n int64) {
	m.Edit(func(model *Model) { model.Counters[Keys("r").Counter] = n })
}

// Counter returns the counter of "r".
func (m *Memory) Counter() int64 {
	return locked(m, func() int64 { return m.model.Counters[Keys("r").Counter] })
}

// Current returns the lock of "r", even if it has expired.
func (m *Memory) Current() Lock {
	return locked(m, func() Lock { return m.model.Locks[Keys("r").Lock] })
}

// Queued returns the length of the queue of "r".
func (m *Memory) Queued() int {
	return locked(m, func() int { return len(m.model.Queues[Keys("r").Queue]) })
}

// Live counts the locks that have not expired.
func (m *Memory) Live() (n int) {
	m.Edit(func(model *Model) {
		for _, l := range model.Locks {
			if l.Until > Now() {
				n++
			}
		}
	})
	return n
}

// NewHalfFrozen returns a Memory of two servers, "frozen" for resources that begin with
// "ice" and "well" for the others. While the flag is set, a batch with a key of the first
// hangs until its deadline, as a Cluster's pipeline does.
func NewHalfFrozen() (*Memory, *atomic.Bool) {
	m, frozen := NewMemory(), new(atomic.Bool)
	m.Router = func(key string) string {
		if strings.Contains(key, "{ice") {
			return "frozen"
		}
		return "well"
	}
	m.BeforeBatch = func(ctx context.Context, calls []*Call) error {
		if frozen.Load() && slices.ContainsFunc(calls, func(c *Call) bool { return m.Router(c.Keys.Lock) == "frozen" }) {
			end, _ := ctx.Deadline()
			retry.Sleep(time.Until(end), nil, ctx.Done())
			return backend.NoReply(context.DeadlineExceeded)
		}
		return nil
	}
	return m, frozen
}
