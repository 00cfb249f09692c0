package model

// Leader is an elector that issues no fences, and leaders that choose their own. A leader can be
// deposed at any step without noticing. Once it has a fence it behaves as a tenure of [Store].
type Leader struct {
	Tenures int
	// Order is what a leader does to get a fence. After a refusal it starts over.
	Order []Action
	// Skewed clocks show any time from 1 to Tenures+1. Otherwise all show the number of elections.
	Skewed bool
	// Mark is the store's first mark, which may be ahead of the clocks.
	Mark uint8
}

// Action is a step towards a fence.
type Action uint8

// The actions.
const (
	// Choose takes the time as the ID, or one more than the mark of the last refusal.
	Choose Action = iota
	// Confirm ends the tenure if it no longer leads.
	Confirm
	// Claim claims the chosen ID.
	Claim
)

type leaderState struct {
	store   storeState
	next    [maxTenures]uint8 // index in Order
	elected uint8             // how many were; the last one leads
}

// Model is the protocol as steps.
func (m Leader) Model() Model[leaderState] {
	return Model[leaderState]{First: leaderState{store: storeState{mark: mark{fence: m.Mark}}}, Steps: m.steps}
}

func (m Leader) steps(s leaderState, occurs func(Step[leaderState])) {
	store := Store{Claims: true, Holders: true}
	atStore := func(step Step[storeState]) {
		occurs(Step[leaderState]{Text: step.Text, To: leaderState{step.To, s.next, s.elected}, Breaks: step.Breaks})
	}
	for i := range int(s.elected) {
		switch s.store.tenures[i].at {
		case claiming:
			m.act(s, i, occurs)
		case holding:
			store.read(s.store, i, atStore)
			store.write(s.store, i, atStore)
		default:
		}
	}
	if i := int(s.elected); i < m.Tenures {
		s.store.tenures[i] = tenure{at: claiming, before: 1<<i - 1}
		s.elected++
		occurs(Step[leaderState]{Text: Text{"%c is elected", [3]uint8{letter(i)}}, To: s})
	}
}

func (m Leader) act(s leaderState, i int, occurs func(Step[leaderState])) {
	a, action := &s.store.tenures[i], m.Order[s.next[i]]
	s.next[i]++
	emit := func(format string, broken Rule) {
		to := s
		if a.at == claiming && int(s.next[i]) == len(m.Order) {
			broken |= to.store.handOut(i)
		}
		occurs(Step[leaderState]{Text: Text{format, [3]uint8{letter(i), a.fence}}, To: to, Breaks: broken})
	}
	switch {
	case action == Choose:
		for now := uint8(1); now <= uint8(m.Tenures)+1; now++ {
			if m.Skewed || now == s.elected {
				a.fence = max(now, a.floor+1)
				emit("%c chooses %d", 0)
			}
		}
	case action == Confirm && number(i) == s.elected:
		emit("%c still leads", 0)
	case action == Confirm:
		a.at = over
		emit("%c learns that it was deposed", 0)
	case a.fence <= s.store.mark.fence:
		a.floor, s.next[i] = s.store.mark.fence, 0
		emit("%c claims %d, and is refused", 0)
	default:
		var broken Rule
		if s.store.mark.holder > number(i) {
			broken = Undisturbed
		}
		s.store.mark = mark{a.fence, number(i)}
		emit("%c claims %d", broken)
	}
}
