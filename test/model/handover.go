package model

// HandOver is a lock that passes from its holder S to a ticket T, and from the ticket to one
// of the receivers A and B. The outsider O acquires in the usual way. One Redis is a quorum of
// one node.
//
// A request may be executed at any time after it was sent, any number of times. A lock may go
// at any time, which covers expiry, releases and withdrawals. Everybody may ask again with a
// higher fence.
type HandOver struct {
	Nodes     int
	Receivers int // 1 or 2
	Outsider  bool
	// Retry lets the work of A fail: A then passes the lock back to the ticket.
	Retry bool
	// Highest bounds the fences. The sender has fence 1.
	Highest int

	// ForceThenAcquire is a wrong way: a receiver takes the ticket's lock over as a forced
	// release does, and gets its fence by an ordinary acquire.
	ForceThenAcquire bool
	// CopyTicket is a wrong way: a ticket is copied to the nodes that lack it, as a held lock is.
	CopyTicket bool
	// RenewTicket is a wrong way: after failed work, A also puts the ticket on nodes that are free.
	RenewTicket bool
}

// party is a holder in a HandOver.
type party uint8

const (
	nobody party = iota
	sender
	ticket
	outsider
	retry // the call with which A passes the lock back
	firstReceiver
	parties = firstReceiver + 2
)

func (p party) letter() uint8 { return " STORAB"[p] }

type handOverState struct {
	nodes [maxNodes]handOverNode
	calls [parties]handOverCall
}

type handOverNode struct {
	holder  party
	counter uint8
}

type handOverCall struct {
	sent     set   // the fences that it has proposed
	fence    uint8 // the latest of them
	accepted set   // nodes that have accepted that fence
	forced   set   // nodes that it has taken over, for ForceThenAcquire
	won      bool
}

type handOverStep = Step[handOverState]

// Model is the protocol as steps.
func (h HandOver) Model() Model[handOverState] {
	var first handOverState
	for k := range h.majority() { // a repair brings the lock to the other nodes
		first.nodes[k] = handOverNode{sender, 1}
	}
	return Model[handOverState]{First: first, Steps: h.steps, Lacks: handOverState.lacks}
}

func (h HandOver) majority() int { return h.Nodes/2 + 1 }

func (h HandOver) steps(s handOverState, happens func(handOverStep)) {
	for p := ticket; p < firstReceiver+party(h.Receivers); p++ {
		if !h.mayCall(s, p) {
			continue
		}
		h.propose(s, p, happens)
		h.decide(s, p, happens)
		for k := range h.Nodes {
			h.force(s, p, k, happens)
			for fence := range h.Highest + 1 {
				h.execute(s, p, k, fence, happens)
			}
		}
	}
	for k := range h.Nodes {
		h.repair(s, k, happens)
		if s.nodes[k].holder != nobody {
			next := s
			next.nodes[k].holder = nobody
			happens(handOverStep{Text: Text{"node %d: the lock of %c goes", [3]uint8{number(k), s.nodes[k].holder.letter()}}, To: next})
		}
	}
}

// mayCall keeps the states few: with both a retry and an outsider, O and B start after A has won.
func (h HandOver) mayCall(s handOverState, p party) bool {
	isLate := h.Retry && h.Outsider && (p == outsider || p == firstReceiver+1)
	if isLate {
		return s.calls[firstReceiver].won
	}
	switch p {
	case ticket:
		return true
	case outsider:
		return h.Outsider
	case retry:
		return h.Retry && s.calls[firstReceiver].won
	default:
		return s.calls[ticket].won
	}
}

func (h HandOver) propose(s handOverState, p party, happens func(handOverStep)) {
	c, floor := s.calls[p], uint8(1)
	if p >= firstReceiver {
		floor = s.calls[ticket].fence
	}
	if p == retry {
		floor = s.calls[firstReceiver].fence
	}
	if c.won || (p >= firstReceiver && h.ForceThenAcquire && c.forced.size() < h.majority()) {
		return
	}
	for fence := max(c.fence, floor) + 1; int(fence) <= h.Highest; fence++ {
		next := handOverCall{sent: c.sent, fence: fence, forced: c.forced}
		next.sent.add(int(fence))
		s.calls[p] = next
		happens(handOverStep{Text: Text{"%c asks all nodes for fence %d", [3]uint8{p.letter(), fence}}, To: s})
	}
}

// execute is pass.lua, and for an ordinary acquire propose.lua.
func (h HandOver) execute(s handOverState, p party, k, fence int, happens func(handOverStep)) {
	from, to := nobody, p
	switch {
	case p == ticket:
		from = sender
	case p == retry && h.RenewTicket && s.nodes[k].holder == nobody:
		to = ticket
	case p == retry:
		from, to = firstReceiver, ticket
	case p >= firstReceiver && !h.ForceThenAcquire:
		from = ticket
	}
	c, n := &s.calls[p], &s.nodes[k]
	if !c.sent.has(fence) || (n.holder != from && n.holder != to) || fence <= int(n.counter) {
		return
	}
	*n = handOverNode{to, uint8(fence)}
	if n.counter == c.fence && !c.won {
		c.accepted.add(k)
	}
	happens(handOverStep{Text: Text{"node %d: accepts %c, counter %d", [3]uint8{number(k), p.letter(), n.counter}}, To: s})
}

func (h HandOver) force(s handOverState, p party, k int, happens func(handOverStep)) {
	if h.ForceThenAcquire && p >= firstReceiver && s.nodes[k].holder == ticket {
		s.nodes[k].holder = p
		s.calls[p].forced.add(k)
		happens(handOverStep{Text: Text{"node %d: %c takes the ticket's lock over", [3]uint8{number(k), p.letter()}}, To: s})
	}
}

func (h HandOver) decide(s handOverState, p party, happens func(handOverStep)) {
	c := &s.calls[p]
	if c.won || c.accepted.size() < h.majority() {
		return
	}
	c.won = true
	if p != ticket || !h.CopyTicket {
		c.accepted = 0
	}
	happens(handOverStep{Text: Text{"%c has a majority: fence %d", [3]uint8{p.letter(), c.fence}}, To: s})
}

// repair is mend.lua, at a free node that lacked the lock.
func (h HandOver) repair(s handOverState, k int, happens func(handOverStep)) {
	if s.nodes[k].holder != nobody {
		return
	}
	copyOf := func(p party, fence uint8) {
		next := s
		next.nodes[k] = handOverNode{p, max(s.nodes[k].counter, fence)}
		happens(handOverStep{Text: Text{"node %d: gets a copy of the lock of %c", [3]uint8{number(k), p.letter()}}, To: next})
	}
	if k >= h.majority() {
		copyOf(sender, 1)
	}
	if t := s.calls[ticket]; h.CopyTicket && t.won && !t.accepted.has(k) {
		copyOf(ticket, t.fence)
	}
}

func (s handOverState) lacks() (broken Rule) {
	t, o, receivers := s.calls[ticket], s.calls[outsider], s.calls[firstReceiver:]
	isRetry := s.calls[retry].fence > 0 && receivers[1].fence > receivers[0].fence
	if receivers[0].won && receivers[1].won && !isRetry {
		broken |= SingleUse
	}
	if t.won && o.won && t.fence == o.fence {
		broken |= Unique
	}
	for _, r := range receivers {
		switch {
		case !r.won || !o.won:
		case o.fence == r.fence:
			broken |= Unique
		case t.fence < o.fence && o.fence < r.fence:
			broken |= Unbroken
		}
	}
	return broken
}
