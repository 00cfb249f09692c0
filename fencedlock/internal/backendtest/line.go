package backendtest

import (
	"cmp"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// maxLine is how many waiters a Line keeps.
const maxLine = 32

// Line is the waiters for one lock at a node of a quorum, by the rules of waiters.lua.
type Line struct {
	Waiters   []Waiter
	Offered   bool // the free lock is kept for the first
	OfferedAt time.Duration
}

func (m *Model) line(keys backend.Keys) *Line {
	if m.Lines[keys.Lock] == nil {
		m.Lines[keys.Lock] = new(Line)
	}
	return m.Lines[keys.Lock]
}

func (l *Line) find(holder string) int {
	return slices.IndexFunc(l.Waiters, func(w Waiter) bool { return w.Holder == holder })
}

func (l *Line) remove(i int) {
	if i >= 0 {
		l.Waiters, l.Offered = slices.Delete(l.Waiters, i, i+1), l.Offered && i > 0
	}
}

func (l *Line) join(c *Call) {
	if c.Rank == 0 {
		return
	}
	if i := l.find(c.Holder); i >= 0 {
		l.Waiters[i].Waker, l.Waiters[i].Label = c.Waker, c.Label
		return
	}
	i, _ := slices.BinarySearchFunc(l.Waiters, c, func(w Waiter, c *Call) int {
		return cmp.Or(cmp.Compare(w.Rank, c.Rank), cmp.Compare(w.Holder, c.Holder))
	})
	l.Waiters = slices.Insert(l.Waiters, i, Waiter{Holder: c.Holder, Waker: c.Waker, Label: c.Label, Rank: c.Rank})
	l.Offered = l.Offered && i > 0
}

// reply refuses c because of current, and drops the waiters that do not fit.
func (l *Line) reply(c *Call, current backend.LockInfo) backend.AcquireReply {
	reply := backend.AcquireReply{Status: backend.Held, Current: current}
	if c.Rank != 0 {
		reply.Status, reply.Position = backend.Queued, l.find(c.Holder)
	}
	l.Waiters = l.Waiters[:min(len(l.Waiters), maxLine)]
	return reply
}

// refuse answers a proposal for a held lock.
func (m *Model) refuse(c *Call, current backend.LockInfo) backend.AcquireReply {
	l := m.line(c.Keys)
	l.join(c)
	l.Offered = l.Offered && c.Rank == 0
	return l.reply(c, current)
}

// takeTurn refuses a proposal for a free lock if a live waiter came first.
func (m *Model) takeTurn(now time.Duration, c *Call) (reply backend.AcquireReply, refused bool) {
	l := m.line(c.Keys)
	l.join(c)
	if m.offer(now, c.Keys, c.Holder) {
		first := l.Waiters[0]
		return l.reply(c, backend.LockInfo{FenceID: first.Rank, Label: first.Label, TTL: l.OfferedAt + backend.FirstLease - now}), true
	}
	l.remove(l.find(c.Holder))
	return reply, false
}

// offer reports whether the free lock is kept for a waiter ahead of me.
func (m *Model) offer(now time.Duration, keys backend.Keys, me string) bool {
	for l := m.line(keys); len(l.Waiters) > 0 && l.Waiters[0].Holder != me; l.remove(0) {
		if !l.Offered && m.hint(keys, l.Waiters[0], backend.HintNow) {
			l.Offered, l.OfferedAt = true, now
			if len(l.Waiters) > 1 {
				m.hint(keys, l.Waiters[1], backend.HintSoon)
			}
		}
		if l.Offered && now-l.OfferedAt < backend.FirstLease {
			return true
		}
	}
	return false
}

func (m *Model) afterWithdrawal(now time.Duration, c *Call, wasLocked bool) {
	l := m.Lines[c.Keys.Lock]
	if l == nil {
		return
	}
	if c.Op == Release || c.LastID == backend.AllFences {
		l.remove(l.find(c.Holder))
	}
	l.Offered = l.Offered && !wasLocked
	if _, locked := m.Locks[c.Keys.Lock]; !locked {
		m.offer(now, c.Keys, "")
	}
}
