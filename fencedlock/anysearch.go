package fencedlock

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

const (
	// firstInspection is how many slots a search reads at first. Each further batch is that many
	// times larger.
	firstInspection = 16
	// minInspection is the least time that such a read gets.
	minInspection = 100 * time.Millisecond
)

// slotSearch looks for a free slot. It requests one at a time: taking several and giving back
// the rest would turn other callers away from free slots.
type slotSearch struct {
	set    *setAcquisition
	states slotStates
	open   []int // the slots that may be free, in the order to request them
	blind  bool  // reading the slots has failed
}

func newSlotSearch(s *setAcquisition) *slotSearch {
	return &slotSearch{set: s, states: make(slotStates, len(s.slots)), open: rand.Perm(len(s.slots))} //nolint:gosec // it only spreads callers
}

// run returns true if the set's member has a slot. With false and no error, all slots are held,
// or the caller is to wait through an outage.
func (f *slotSearch) run(ctx context.Context) (found bool, _ error) {
	s, l, a := f.set, f.set.locker, f.set.members[0]
	current := f.next()
	for run := (failureRun{began: l.now().Mono}); ; {
		began := l.now().Mono
		failed, err := l.tryAll(ctx, s.members, a.attempts == 0)
		took := l.now().Mono - began
		switch {
		case err == nil:
			if a.lock.events().answered(); failed == nil {
				return true, nil
			}
			f.states[current] = slotState{held: a.lastHeld}
			if f.dropHeld(ctx, took); len(f.open) == 0 {
				return false, nil
			}
			if ctx.Err() != nil {
				return false, a.join(contextError(ctx))
			}
			current = f.next()
		case backend.IsTransient(err):
			f.states[current].outage = publicError("acquire", s.slots[current], err)
			if err := a.backOff(ctx, nil, &run, err); err != nil {
				return false, err
			}
			if run.failures > 1 && s.mode != noWait && l.served.Load() {
				return false, nil
			}
			if f.dropHeld(ctx, took) { // another server may be well
				f.open = append(f.open, current)
				current = f.next()
			}
		default:
			return false, err
		}
	}
}

// next points the set's member at the first open slot.
func (f *slotSearch) next() (slot int) {
	slot, f.open = f.open[0], f.open[1:]
	f.set.moveTo(f.set.slots[slot])
	return slot
}

// dropHeld reads open slots until it finds a free one, and reports whether that is now the first.
// Reading only saves requests, so it gets little more time than the last request took.
func (f *slotSearch) dropHeld(ctx context.Context, took time.Duration) bool {
	limit := min(max(4*took, minInspection), f.set.locker.opts.CommandTimeout)
	var free, unknown []int
	for size := firstInspection; len(f.open) > 0 && len(free) == 0 && !f.blind && ctx.Err() == nil; size *= firstInspection {
		batch := f.open[:min(size, len(f.open))]
		f.open, f.blind = f.open[len(batch):], true
		for i, result := range f.inspect(ctx, batch, limit) {
			switch slot := batch[i]; {
			case result.Err != nil:
				unknown = append(unknown, slot)
			case result.Reply.Held:
				f.states[slot], f.blind = slotState{held: heldBy(f.set.slots[slot], result.Reply.LockInfo)}, false
			default:
				free, f.blind = append(free, slot), false
			}
		}
	}
	f.open = slices.Concat(free, f.open, unknown)
	return len(free) > 0
}

func (f *slotSearch) inspect(ctx context.Context, slots []int, limit time.Duration) []backend.Result[backend.Snapshot] {
	l := f.set.locker
	type read struct {
		keys   backend.Keys
		result *backend.Result[backend.Snapshot]
	}
	reads, results := make([]read, len(slots)), make([]backend.Result[backend.Snapshot], len(slots))
	for i, slot := range slots {
		reads[i] = read{backend.NewKeys(l.opts.Prefix, f.set.slots[slot]), &results[i]}
	}
	backend.ForEachBatch(l.backend, reads, func(r read) string { return r.keys.Lock }, func(batch []read) error {
		keys := make([]backend.Keys, len(batch))
		for i, r := range batch {
			keys[i] = r.keys
		}
		for i, result := range l.backend.Inspect(deadline.Within(ctx, limit), keys) {
			*batch[i].result = result
		}
		return nil
	}, nil)
	return results
}
