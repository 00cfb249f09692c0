package slots

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

const (
	// firstReadSize is how many slots a search reads in its first batch. It is also the factor by
	// which each further batch grows.
	firstReadSize = 16
	// minReadTimeout is the lower bound of the timeout for reading a batch of slots.
	minReadTimeout = 100 * time.Millisecond
	// maxScans limits how many times a search scans the slots if their holders keep changing.
	maxScans = 12
)

// ErrInterrupted says that the context of a search ended between two slots.
var ErrInterrupted = errors.New("the search was interrupted")

// Seeker sends the acquire requests of a search, on behalf of one call of AcquireAny.
type Seeker interface {
	// MoveTo abandons the current slot, and makes slot the target of the next Try.
	MoveTo(slot string)
	// Try requests the current slot once. It returns the slot's holder, or nil and nil if the slot
	// was granted.
	Try(ctx context.Context) (*Held, error)
	// Retry runs attempt, and retries it after transient errors.
	//
	// In a longer outage, a call that can wait should join the queue instead of searching. Retry
	// may therefore stop early without reporting an error.
	Retry(ctx context.Context, attempt func(failures int) error) error
}

// search is the state of one call's search for a free slot. It requests one slot at a time. If it
// took several and released the extras, other callers would find those slots held meanwhile.
type search[L any] struct {
	*Slots[L]
	seeker      Seeker
	names       []string
	waits       bool // true for AcquireAny, which queues if no slot is free; false for TryAcquireAny
	states      States
	current     int           // index in names of the slot being requested
	candidates  []int         // the slots that may be free, in the order to request them
	found       bool          // a slot was acquired
	readFailed  bool          // a whole batch of reads failed, so request slots without reading
	readTimeout time.Duration // kept short, because reading the slots is only an optimization
}

// Search tries to acquire one of names, which must be sorted, and reports whether it succeeded.
// Finding all slots held is not an error.
//
// Set waits if the caller will queue when it gets no slot. Search may then also return false and no
// error during an outage, which the caller waits out in the queue.
func (s *Slots[L]) Search(ctx context.Context, seeker Seeker, names []string, waits bool) (bool, States, error) {
	f := &search[L]{Slots: s, seeker: seeker, names: names, waits: waits, states: make(States, len(names))}
	f.resetCandidates()
	err := f.scan(ctx)
	if !f.found && err == nil && !waits {
		err = f.confirmAllHeld(ctx)
	}
	return f.found, f.states, err
}

func (f *search[L]) resetCandidates() { f.candidates = rand.Perm(len(f.names)) } //nolint:gosec // it only spreads callers

// scan goes through the candidate slots once, until it acquires one.
func (f *search[L]) scan(ctx context.Context) error {
	f.next()
	return f.seeker.Retry(ctx, func(failures int) error {
		if failures > 0 && !f.switchAfterFailure(ctx) {
			return nil
		}
		return f.tryCandidates(ctx)
	})
}

// tryCandidates requests slots until one is granted, none is left, or a request fails.
func (f *search[L]) tryCandidates(ctx context.Context) error {
	for {
		began := f.cfg.Clock().Mono
		held, err := f.seeker.Try(ctx)
		took := f.cfg.Clock().Mono - began
		f.readTimeout = min(max(4*took, minReadTimeout), f.cfg.CommandTimeout)
		f.noteServer(f.current, err)
		switch {
		case backend.IsTransient(err):
			f.states[f.current].outage = err
			return err
		case err != nil:
			return err
		case held == nil:
			f.found = true
			return nil
		}
		f.states[f.current] = state{held: held}
		f.dropHeld(ctx)
		leaveToQueue := f.waits && !slices.ContainsFunc(f.candidates, f.isResponsive)
		if len(f.candidates) == 0 || leaveToQueue {
			return nil
		}
		if ctx.Err() != nil {
			return ErrInterrupted
		}
		f.next()
	}
}

// switchAfterFailure moves the search to another free slot, if there is one, after a failed
// request. It returns false if the call should stop searching and wait in the queue.
func (f *search[L]) switchAfterFailure(ctx context.Context) bool {
	if f.dropHeld(ctx) {
		f.candidates = append(f.candidates, f.current)
		f.next()
		return true
	}
	return !f.waits || f.isResponsive(f.current) || f.states.FirstToExpire() == nil
}

// confirmAllHeld rescans the resources until it acquires one, or two scans in a row find the same
// fences. A single scan can miss a free resource:
//  1. We read A, which a rival holds.
//  2. The rival releases A, and locks B.
//  3. We read B. Both look held, although A is free.
func (f *search[L]) confirmAllHeld(ctx context.Context) error {
	// Locks that this Locker is still releasing would look held, so wait for those releases.
	f.awaitStopping(ctx, f.names, f.readTimeout)
	for range maxScans - 1 {
		before := slices.Clone(f.states)
		f.resetCandidates()
		f.dropHeld(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // the result of the last scan stands
		}
		if len(f.candidates) > 0 {
			if err := f.scan(ctx); f.found || err != nil {
				return err
			}
		}
		if slices.EqualFunc(before, f.states, func(a, b state) bool { return a.held.FenceID == b.held.FenceID }) {
			break
		}
	}
	return nil
}

func (f *search[L]) serverOf(slot int) string {
	return f.cfg.Backend.ServerOf(f.keys(f.names[slot]).Lock)
}

// noteServer records whether the server of slot has answered.
func (f *search[L]) noteServer(slot int, err error) {
	switch server := f.serverOf(slot); {
	case server == "":
	case backend.IsTransient(err):
		f.unresponsive.Store(server, true)
		f.states[slot].outage = err
	default:
		f.unresponsive.Delete(server)
	}
}

func (f *search[L]) isResponsive(slot int) bool {
	_, silent := f.unresponsive.Load(f.serverOf(slot))
	return !silent
}

// popCandidates removes and returns up to n candidates. It skips those on unresponsive servers,
// unless no others are left.
func (f *search[L]) popCandidates(n int) (taken []int) {
	f.candidates = slices.DeleteFunc(f.candidates, func(slot int) bool {
		if len(taken) == n || !f.isResponsive(slot) {
			return false
		}
		taken = append(taken, slot)
		return true
	})
	if taken == nil {
		n = min(n, len(f.candidates))
		taken, f.candidates = f.candidates[:n], f.candidates[n:]
	}
	return taken
}

// next pops a candidate slot, and makes it the target of the following Seeker.Try.
func (f *search[L]) next() {
	f.current = f.popCandidates(1)[0]
	f.seeker.MoveTo(f.names[f.current])
}

// dropHeld reads the candidates in batches, and drops those that are held, until it finds a free
// slot. It moves free slots to the front, and reports whether it found any.
func (f *search[L]) dropHeld(ctx context.Context) bool {
	var free, unknown []int
	size := firstReadSize
	for len(f.candidates) > 0 && len(free) == 0 && !f.readFailed && ctx.Err() == nil {
		batch := f.popCandidates(size)
		size = min(size*firstReadSize, len(f.names))
		failures := 0
		for i, result := range f.inspect(ctx, batch) {
			slot := batch[i]
			f.noteServer(slot, result.Err)
			switch {
			case result.Err != nil:
				unknown = append(unknown, slot)
				failures++
			case result.Reply.Held:
				f.states[slot] = state{held: heldBy(f.names[slot], result.Reply.LockInfo)}
			default:
				free = append(free, slot)
			}
		}
		f.readFailed = failures == len(batch)
	}
	f.candidates = slices.Concat(free, f.candidates, unknown)
	return len(free) > 0
}

func (f *search[L]) inspect(ctx context.Context, slots []int) []backend.Result[backend.Snapshot] {
	type read struct {
		keys   backend.Keys
		result *backend.Result[backend.Snapshot]
	}
	reads := make([]read, len(slots))
	results := make([]backend.Result[backend.Snapshot], len(slots))
	for i, slot := range slots {
		reads[i] = read{f.keys(f.names[slot]), &results[i]}
	}
	backend.ForEachBatch(f.cfg.Backend, reads, func(r read) string { return r.keys.Lock }, func(batch []read) error {
		keys := make([]backend.Keys, len(batch))
		for i, r := range batch {
			keys[i] = r.keys
		}
		ctx, cancel := context.WithTimeout(ctx, f.readTimeout)
		defer cancel()
		for i, result := range f.cfg.Backend.Inspect(ctx, keys) {
			*batch[i].result = result
		}
		return nil
	}, nil)
	return results
}
