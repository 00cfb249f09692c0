package fencedlock

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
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
	// maxPasses bounds how often a call goes through slots that keep changing hands.
	maxPasses = 12
)

// silentServers are the servers of a Cluster that did not answer a search, and have answered none
// since. Their slots are tried last.
type silentServers struct{ sync.Map }

// slotSearch looks for a free slot. It requests one at a time: taking several and giving back
// the rest would turn other callers away from free slots.
type slotSearch struct {
	set        *setAcquisition
	states     slotStates
	open       []int         // the slots that may be free, in the order to request them
	readFailed bool          // reading the slots has failed
	limit      time.Duration // for a read, which only saves requests: little more than the last one took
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
		f.limit = min(max(4*(l.now().Mono-began), minInspection), l.opts.CommandTimeout)
		f.note(current, err)
		switch {
		case err == nil:
			if a.lock.events().answered(); failed == nil {
				return true, nil
			}
			f.states[current] = slotState{held: a.lastHeld}
			if f.dropHeld(ctx); len(f.open) == 0 || s.mode != noWait && !slices.ContainsFunc(f.open, f.isResponsive) {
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
			if f.dropHeld(ctx) { // another server has a free slot
				f.open = append(f.open, current)
				current = f.next()
			} else if s.mode != noWait && !f.isResponsive(current) && f.states.soonest() != nil {
				return false, nil //nolint:nilerr // the queue waits through the outage
			}
		default:
			return false, err
		}
	}
}

// confirm searches again until two passes find the same holders, which then had all slots at one
// instant. A single pass can meet one rival in two slots, or a slot that this Locker is giving back.
func (f *slotSearch) confirm(ctx context.Context) (found bool, err error) {
	s := f.set
	s.locker.slots.awaitEnding(ctx, s.slots, f.limit)
	for range maxPasses - 1 {
		before := slices.Clone(f.states)
		f.open = newSlotSearch(s).open
		if f.dropHeld(ctx); ctx.Err() != nil {
			break
		}
		if len(f.open) > 0 {
			if found, err = f.run(ctx); found || err != nil {
				break
			}
		}
		if slices.EqualFunc(before, f.states, func(a, b slotState) bool { return a.held.FenceID == b.held.FenceID }) {
			break
		}
	}
	return found, err
}

func (f *slotSearch) serverOf(slot int) string {
	l := f.set.locker
	return l.backend.ServerOf(backend.NewKeys(l.opts.Prefix, f.set.slots[slot]).Lock)
}

// note records whether the server of slot has answered.
func (f *slotSearch) note(slot int, err error) {
	switch server := f.serverOf(slot); {
	case server == "":
	case backend.IsTransient(err):
		f.set.locker.silent.Store(server, true)
		f.states[slot].outage = publicError("acquire", f.set.slots[slot], err)
	default:
		f.set.locker.silent.Delete(server)
	}
}

func (f *slotSearch) isResponsive(slot int) bool {
	_, silent := f.set.locker.silent.Load(f.serverOf(slot))
	return !silent
}

// take removes up to n open slots: those of silent servers only if there are no others.
func (f *slotSearch) take(n int) (slots []int) {
	f.open = slices.DeleteFunc(f.open, func(slot int) bool {
		if len(slots) == n || !f.isResponsive(slot) {
			return false
		}
		slots = append(slots, slot)
		return true
	})
	if slots == nil {
		n = min(n, len(f.open))
		slots, f.open = f.open[:n], f.open[n:]
	}
	return slots
}

// next points the set's member at the next open slot.
func (f *slotSearch) next() (slot int) {
	slot = f.take(1)[0]
	f.set.moveTo(f.set.slots[slot])
	return slot
}

// dropHeld reads open slots until it finds a free one, and reports whether that is now the first.
func (f *slotSearch) dropHeld(ctx context.Context) bool {
	var free, unknown []int
	for size := firstInspection; len(f.open) > 0 && len(free) == 0 && !f.readFailed && ctx.Err() == nil; size = min(size*firstInspection, MaxSlots) {
		batch := f.take(size)
		f.readFailed = true
		for i, result := range f.inspect(ctx, batch) {
			f.note(batch[i], result.Err)
			switch slot := batch[i]; {
			case result.Err != nil:
				unknown = append(unknown, slot)
			case result.Reply.Held:
				f.states[slot], f.readFailed = slotState{held: heldBy(f.set.slots[slot], result.Reply.LockInfo)}, false
			default:
				free, f.readFailed = append(free, slot), false
			}
		}
	}
	f.open = slices.Concat(free, f.open, unknown)
	return len(free) > 0
}

func (f *slotSearch) inspect(ctx context.Context, slots []int) []backend.Result[backend.Snapshot] {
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
		for i, result := range l.backend.Inspect(deadline.Within(ctx, f.limit), keys) {
			*batch[i].result = result
		}
		return nil
	}, nil)
	return results
}
