package backendtest

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// Model is the data of one server, and the rules of the scripts in Go. The tests of package
// redisnode compare it with Redis.
type Model struct {
	Locks     map[string]Lock
	Counters  map[string]int64
	Queues    map[string][]Waiter
	Lines     map[string]*Line       // of a quorum's node, by lock key
	Listeners map[string]chan string // by channel
	forced    map[string]string
}

// Lock is the content of a lock key.
type Lock struct {
	Holder, Label string
	FenceID       int64
	Until         time.Duration // by the server's clock
}

// Waiter is an entry of a queue.
type Waiter struct {
	Holder, Waker, Label string
	TTL                  time.Duration // in a Queue
	Rank                 int64         // in a Line
}

// NewModel returns an empty server.
func NewModel() *Model {
	return &Model{
		Locks: map[string]Lock{}, Counters: map[string]int64{}, Queues: map[string][]Waiter{},
		Lines: map[string]*Line{}, Listeners: map[string]chan string{}, forced: map[string]string{},
	}
}

// Value is the lock as Redis stores it.
func (l Lock) Value() string {
	return l.Holder + ":" + strconv.FormatInt(l.FenceID, 10) + ":" + l.Label
}

func (l Lock) info(now time.Duration) backend.LockInfo {
	label := strings.TrimRight(l.Label, " ")
	return backend.LockInfo{FenceID: l.FenceID, Label: label, Kept: label != l.Label, TTL: (l.Until - now).Truncate(time.Millisecond)}
}

func (c *Call) lock(id int64, until time.Duration) Lock {
	return Lock{Holder: c.Holder, Label: c.Label, FenceID: id, Until: until}
}

func (c *Call) waiter(e *backend.QueueEntry) Waiter {
	return Waiter{Holder: c.Holder, Waker: e.Waker, Label: c.Label, TTL: e.TTL}
}

func granted(id int64, reserved int) backend.AcquireReply {
	return backend.AcquireReply{Status: backend.Granted, Grant: backend.Grant{FenceID: id, Reserved: reserved}}
}

// Apply executes c at the given server time.
func (m *Model) Apply(now time.Duration, c *Call) (reply backend.AcquireReply, _ error) {
	if m.Locks[c.Keys.Lock].Until <= now {
		delete(m.Locks, c.Keys.Lock)
	}
	l, exists := m.Locks[c.Keys.Lock]
	for e := c.Entry; e != nil && c.Op == Release; e = e.Replaces {
		m.Queues[c.Keys.Queue] = slices.DeleteFunc(m.Queues[c.Keys.Queue], func(w Waiter) bool { return w == c.waiter(e) })
	}
	if c.Op == Release || c.Op == Withdraw {
		defer m.afterWithdrawal(now, c, exists)
	}
	switch {
	case c.Op == Acquire:
		return m.acquire(now, c)
	case c.Op == Propose:
		return m.propose(now, c)
	case c.Op == Inspect:
		c.Snapshot = backend.Snapshot{Held: exists, Counter: m.Counters[c.Keys.Counter]}
		if exists {
			c.Snapshot.LockInfo = l.info(now)
		}
	case c.Op == WasForced && m.forced[c.Keys.Lock] == c.Ref().Value():
		reply.Status = backend.Forced
	case c.Op == Repair && !exists:
		m.Counters[c.Keys.Counter] = max(m.Counters[c.Keys.Counter], c.LastID)
		m.Locks[c.Keys.Lock] = c.lock(c.FenceID, now+c.TTL)
		reply.Status = backend.Renewed
	case c.Op == WasForced, !exists:
		reply.Status = backend.Absent
	case c.Op == Pass:
		return m.pass(now, c, l)
	case c.Op == Force:
		reply = m.force(now, c, l)
	default:
		reply.Status = m.update(now, c, l)
	}
	return reply, nil
}

// update runs the operations that only the owner of l may.
func (m *Model) update(now time.Duration, c *Call, l Lock) backend.Status {
	switch {
	case l.Holder != c.Holder:
		return backend.Taken
	case c.Op == Renew && l.FenceID == c.FenceID && l.Label == c.Label:
		l.Until = max(l.Until, now+c.TTL)
		m.Locks[c.Keys.Lock] = l
		return backend.Renewed
	case c.Op == Keep:
		l.Until, l.Label = now+c.TTL, l.Label+" "
		m.Locks[c.Keys.Lock] = l
	case c.Op == Withdraw && l.FenceID <= c.LastID:
		delete(m.Locks, c.Keys.Lock)
	case c.Op == Release:
		delete(m.Locks, c.Keys.Lock)
		if len(m.Queues[c.Keys.Queue]) > 0 {
			if grant, err := m.issueFence(c, true); err == nil {
				m.grantToNext(now, c, grant)
			}
		}
	default:
		return backend.Taken
	}
	return backend.Released
}

func (m *Model) acquire(now time.Duration, c *Call) (backend.AcquireReply, error) {
	l, exists := m.Locks[c.Keys.Lock]
	if exists && l.Holder != c.Holder {
		return m.held(now, c), nil
	}
	l.Until = max(l.Until, now+c.TTL)
	if exists && l.FenceID >= c.MinFence {
		m.Locks[c.Keys.Lock] = l
		return granted(l.FenceID, 0), nil
	}
	queued := !exists && len(m.Queues[c.Keys.Queue]) > 0
	grant, err := m.issueFence(c, queued)
	if err != nil {
		return backend.AcquireReply{}, err
	}
	if queued {
		if c.Entry != nil {
			m.enqueue(c)
		}
		if m.grantToNext(now, c, grant) {
			return m.held(now, c), nil
		}
	}
	m.Locks[c.Keys.Lock] = c.lock(grant.FenceID, l.Until)
	return granted(grant.FenceID, grant.Reserved), nil
}

func (m *Model) held(now time.Duration, c *Call) backend.AcquireReply {
	reply := backend.AcquireReply{Status: backend.Held, Current: m.Locks[c.Keys.Lock].info(now)}
	if c.Entry != nil {
		reply.Status, reply.Position = backend.Queued, m.enqueue(c)
	}
	return reply
}

func (m *Model) enqueue(c *Call) int {
	queue := m.Queues[c.Keys.Queue]
	for e := c.Entry; e != nil; e = e.Replaces {
		if i := slices.Index(queue, c.waiter(e)); i >= 0 {
			queue[i] = c.waiter(c.Entry)
			return i
		}
	}
	m.Queues[c.Keys.Queue] = append(queue, c.waiter(c.Entry))
	return len(queue)
}

func (m *Model) issueFence(c *Call, reserve bool) (grant backend.Grant, _ error) {
	if grant.FenceID = max(c.Proposal, c.MinFence); grant.FenceID >= backend.MaxFence {
		return grant, backend.ErrFenceOverflow
	}
	if grant.FenceID = max(grant.FenceID, m.Counters[c.Keys.Counter]+1); grant.FenceID >= backend.MaxFence {
		return grant, backend.BadCounter(c.Keys)
	}
	if reserve && grant.FenceID < 4611686018427387000 {
		grant.Reserved = 7
	}
	m.Counters[c.Keys.Counter] = grant.FenceID + int64(grant.Reserved)
	return grant, nil
}

// grantToNext gives the free lock to the first live waiter, unless that is the caller.
func (m *Model) grantToNext(now time.Duration, c *Call, grant backend.Grant) bool {
	for _, w := range m.Queues[c.Keys.Queue] {
		m.Queues[c.Keys.Queue] = m.Queues[c.Keys.Queue][1:]
		if w.Holder == c.Holder && c.Op == Acquire {
			return false
		}
		listener := m.listener(c.Keys, w.Waker)
		if strings.TrimLeft(w.Waker, "!#") != w.Waker {
			if listener == nil {
				continue
			}
			listener <- backend.PresenceCheck
		}
		if listener != nil {
			listener <- strings.TrimSuffix(fmt.Sprintf("%s %d %d", w.Holder, grant.FenceID, grant.Reserved), " 0")
		}
		m.Locks[c.Keys.Lock] = Lock{Holder: w.Holder, Label: w.Label, FenceID: grant.FenceID, Until: now + min(w.TTL, backend.FirstLease)}
		if rest := m.Queues[c.Keys.Queue]; len(rest) > 0 {
			m.hint(c.Keys, rest[0], backend.HintSoon)
		}
		return true
	}
	return false
}

// listener returns the subscriber that waker names, or nil.
func (m *Model) listener(keys backend.Keys, waker string) chan string {
	prefix, _, _ := strings.Cut(keys.Lock, "{")
	if strings.HasPrefix(waker, "#") {
		prefix = strings.TrimSuffix(keys.Lock, "lock")
	}
	return m.Listeners[prefix+"wake:"+strings.TrimLeft(waker, "!#")]
}

// hint returns false if w is known to be gone.
func (m *Model) hint(keys backend.Keys, w Waiter, hint string) bool {
	listener := m.listener(keys, w.Waker)
	if listener != nil {
		listener <- hint + w.Holder
	}
	return listener != nil || !strings.HasPrefix(w.Waker, "!")
}

func (m *Model) force(now time.Duration, c *Call, l Lock) backend.AcquireReply {
	switch {
	case l.Holder == c.Holder:
	case l.FenceID != c.FenceID:
		return m.held(now, c)
	default:
		m.forced[c.Keys.Lock] = l.Value()
		m.Locks[c.Keys.Lock] = c.lock(l.FenceID, now+c.TTL)
	}
	return granted(l.FenceID, 0)
}

func (m *Model) pass(now time.Duration, c *Call, l Lock) (backend.AcquireReply, error) {
	until, newest := now+c.TTL, max(l.FenceID, m.Counters[c.Keys.Counter])
	if l.Holder == c.Holder {
		until = max(until, l.Until)
	}
	switch {
	case l.Holder == c.Holder && l.FenceID == c.Proposal: // a repeat
	case l.Holder != c.Holder && l.Holder != c.From:
		return m.held(now, c), nil
	case c.Proposal >= backend.MaxFence:
		return backend.AcquireReply{}, backend.ErrFenceOverflow
	case newest >= backend.MaxFence-1:
		return backend.AcquireReply{}, backend.BadCounter(c.Keys)
	case newest >= c.Proposal:
		return backend.AcquireReply{Status: backend.Behind, Counter: newest}, nil
	default:
		if c.Vote && l.Holder != c.Holder {
			m.Counters[c.Keys.Passed()] = l.FenceID
		}
		m.Counters[c.Keys.Counter], l = c.Proposal, c.lock(c.Proposal, until)
	}
	l.Until = until
	m.Locks[c.Keys.Lock] = l
	return granted(c.Proposal, 0), nil
}

func (m *Model) propose(now time.Duration, c *Call) (backend.AcquireReply, error) {
	l, exists := m.Locks[c.Keys.Lock]
	counter, counted := m.Counters[c.Keys.Counter]
	switch {
	case exists && l.Holder != c.Holder:
		return m.refuse(c, l.info(now)), nil
	case exists && l.FenceID == c.Proposal && counted: // a repeat
	case c.LastID >= backend.MaxFence:
		return backend.AcquireReply{}, backend.ErrFenceOverflow
	case counted && counter >= c.Proposal:
		return backend.AcquireReply{Status: backend.Behind, Counter: counter}, nil
	default:
		if !exists {
			if reply, refused := m.takeTurn(now, c); refused {
				return reply, nil
			}
		}
		m.Counters[c.Keys.Counter] = c.LastID
		l = c.lock(c.Proposal, l.Until)
	}
	l.Until = max(l.Until, now+c.TTL)
	m.Locks[c.Keys.Lock] = l
	return granted(c.Proposal, 0), nil
}
