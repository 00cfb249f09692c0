// Package footprint tracks what Redis may hold for one holder while it acquires. That decides
// what a failed call has to clean up.
package footprint

// State is what Redis may hold:
//
//	Nothing ◀────▶ MaybeLocked ─────┐
//	   ▲                │           ▼
//	   ▼                ▼         Locked
//	Queued ────▶ QueuedOrLocked ────┘
type State uint8

// The states of a holder.
const (
	Nothing        State = iota
	Queued               // a queue entry, which is removed in the background
	MaybeLocked          // perhaps the lock, whose release the caller waits for
	QueuedOrLocked       // a queue entry, or the lock in its place
	Locked               // the lock, and its lease has started
)

// Event is what a holder learns or does.
type Event uint8

// The events that change a State.
const (
	OnEnqueue Event = iota // it is about to ask for a place in the queue
	OnDoubt                // a request may have got the lock: its reply is a grant, or is missing
	OnRefusal              // Redis has named another holder
	OnStart                // its lease has started
	OnPassOn               // another local waiter has taken over its place
	numEvents
)

// transitions gives the state after each event. A refusal shows that no earlier request has the
// lock, but a queue entry may get it at any time.
var transitions = [...][numEvents]State{
	Nothing:        {OnEnqueue: Queued, OnDoubt: MaybeLocked, OnRefusal: Nothing, OnStart: Locked, OnPassOn: Nothing},
	Queued:         {OnEnqueue: Queued, OnDoubt: QueuedOrLocked, OnRefusal: Queued, OnStart: Locked, OnPassOn: Nothing},
	MaybeLocked:    {OnEnqueue: QueuedOrLocked, OnDoubt: MaybeLocked, OnRefusal: Nothing, OnStart: Locked, OnPassOn: MaybeLocked},
	QueuedOrLocked: {OnEnqueue: QueuedOrLocked, OnDoubt: QueuedOrLocked, OnRefusal: QueuedOrLocked, OnStart: Locked, OnPassOn: Nothing},
	Locked:         {OnEnqueue: Locked, OnDoubt: Locked, OnRefusal: Locked, OnStart: Locked, OnPassOn: Locked},
}

// Apply moves to the state after e.
func (s *State) Apply(e Event) { *s = transitions[*s][e] }

// MayHaveLock reports whether a failure must release the lock.
func (s State) MayHaveLock() bool { return s != Nothing && s != Queued }
