// Package footprint tracks whether an acquire may have left a lock or a queue entry in Redis, so
// that a failed call knows what to clean up.
package footprint

// State says whether Redis may have a queue entry or the lock for one holder. The main transitions:
//
//	Nothing ◀────▶ MaybeLocked ─────┐
//	   ▲                │           ▼
//	   ▼                ▼         Locked
//	Queued ────▶ QueuedOrLocked ────┘
type State uint8

// What an acquire may have left in Redis.
const (
	Nothing        State = iota
	Queued               // Redis may have our queue entry; on failure, we remove it in the background
	MaybeLocked          // Redis may have granted the lock; on failure, we release it before returning
	QueuedOrLocked       // Redis may have a queue entry, or may have granted the lock to that entry
	Locked               // Redis has granted the lock, and the lease has started
)

// Event is a step of an acquire that can change the State.
type Event uint8

// The events that change a State.
const (
	OnEnqueue        Event = iota // the holder is about to join Redis' queue
	OnMaybeGranted                // a request was granted or got no reply, so Redis may have our lock
	OnRefusal                     // Redis replied that somebody else holds the lock
	OnStart                       // the holder's lease has started
	OnPlaceTakenOver              // we gave our queue entry to another waiter in this process
	numEvents
)

// transitions maps a state and an event to the next state.
//
// A refusal normally proves that we have no lock to clean up. The exception is QueuedOrLocked: we
// are still in the queue, so Redis may grant us the lock at any moment.
var transitions = [...][numEvents]State{
	Nothing:        {OnEnqueue: Queued, OnMaybeGranted: MaybeLocked, OnRefusal: Nothing, OnStart: Locked, OnPlaceTakenOver: Nothing},
	Queued:         {OnEnqueue: Queued, OnMaybeGranted: QueuedOrLocked, OnRefusal: Queued, OnStart: Locked, OnPlaceTakenOver: Nothing},
	MaybeLocked:    {OnEnqueue: QueuedOrLocked, OnMaybeGranted: MaybeLocked, OnRefusal: Nothing, OnStart: Locked, OnPlaceTakenOver: MaybeLocked},
	QueuedOrLocked: {OnEnqueue: QueuedOrLocked, OnMaybeGranted: QueuedOrLocked, OnRefusal: QueuedOrLocked, OnStart: Locked, OnPlaceTakenOver: Nothing},
	Locked:         {OnEnqueue: Locked, OnMaybeGranted: Locked, OnRefusal: Locked, OnStart: Locked, OnPlaceTakenOver: Locked},
}

// Apply moves to the state after e.
func (s *State) Apply(e Event) { *s = transitions[*s][e] }

// MayHaveLock reports whether Redis may have granted the lock, so that a failed call must release
// it.
func (s State) MayHaveLock() bool { return s != Nothing && s != Queued }
