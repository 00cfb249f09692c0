package programs_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/bridge"
)

// heldLock is a fake lock and lease. Its context stays alive when the lock is lost, as if the
// holder were paused.
type heldLock struct {
	fencedstore.Tenure
	kind           lockKind
	stores         []fencedstore.Claimer
	acquiredAt     bridge.Moment
	released, over atomic.Bool
	// previousRow is the row, if any, that the previous holder wrote just before this lock's claim.
	previousRow string
}

func (l *heldLock) Released() bool                { return l.released.Load() }
func (l *heldLock) Stores() []fencedstore.Claimer { return l.stores }
func (l *heldLock) AcquiredAt() bridge.Moment     { return l.acquiredAt }
func (*heldLock) TxStore() fencedstore.Claimer    { return nil }

func (l *heldLock) Remaining() time.Duration {
	if l.over.Load() || l.Released() {
		return 0
	}
	return time.Hour
}

func (r *run) resource(name rune) string {
	if r.newNames || name == 'T' {
		return fmt.Sprintf("lock/%s/%c/%d", r.name, name, r.base)
	}
	return fmt.Sprintf("lock/%s/%c", r.name, name)
}

// newLock adds a lock to the run. It also inserts a row, to simulate the last write of the lock's
// previous holder.
func (r *run) newLock(name rune) *heldLock {
	l := &heldLock{}
	r.held[name] = l
	offset := idsPerRun - int64(name)
	if _, err := r.admin.ExecContext(background, "insert into entry values ("+r.placeholder+")", r.base+offset); err == nil {
		// On MySQL, gap locks can make the insert fail, so expect the row only after a success.
		l.previousRow = rowName(offset)
	}
	return l
}

func (r *run) take(name rune) *heldLock {
	if l := r.held[name]; l != nil {
		return l
	}
	l := r.newLock(name)
	l.kind = r.kinds[name-'A']
	l.Fence = fencedstore.Fence{Resource: r.resource(name), ID: r.base, Holder: fencedstore.NewHolder()}
	l.Lease = l
	switch l.kind {
	case sameHandle:
		l.stores = []fencedstore.Claimer{r.store}
	case otherHandle, unrelated:
		l.stores = []fencedstore.Claimer{r.otherStore}
	case noLease:
		l.Lease = nil
	case byHand:
	}
	if r.handle == r.wrapped && l.kind != unrelated {
		// Claim through the other pool, because the handle under test may have lost its
		// connections.
		ctx, cancel := context.WithTimeout(fencedstore.WithTenures(background, l.Tenure), patience)
		defer cancel()
		// Retry, because a session of the previous program may still block the claim.
		for r.otherStore.Claim(ctx, l.Fence) != nil {
			must(0, ctx.Err())
		}
	}
	l.acquiredAt = bridge.Now()
	if r.tx != nil {
		r.tx.takenInside += string(name)
	}
	return l
}

// context returns a context that carries the named locks. Steps with the same locks get the same
// context.
func (r *run) context(names string) context.Context {
	if ctx, ok := r.contexts[names]; ok {
		return ctx
	}
	last := len(names) - 1
	outer := names[:last]
	var inner []fencedstore.Tenure
	if names == "A+B" {
		outer = ""
		inner = append(inner, r.take('A').Tenure)
	}
	ctx := fencedstore.WithTenures(r.context(outer), append(inner, r.take(rune(names[last])).Tenure)...)
	r.contexts[names] = ctx //nolint:fatcontext // each name is set once
	return ctx
}

// guarding returns the locks in the step's context whose fences the wrapper must check.
func (r *run) guarding(s step) (names string) {
	for i, name := range strings.ReplaceAll(s.locks, "+", "") {
		l := r.take(name)
		hasInnerLock := s.variant == doTx || (i == 0 && len(s.locks) == 2 && !r.take(rune(s.locks[1])).Released())
		outlived := l.Released() && hasInnerLock
		isInTx := r.tx != nil && r.tx.begin.variant == inTx
		ignoredByInTx := isInTx && (!strings.ContainsRune(r.tx.takenInside, name) || l.Released() || l.kind == noLease)
		if !outlived && !ignoredByInTx {
			names += string(name)
		}
	}
	return names
}

// successor is the next holder of one of the program's locks.
type successor struct {
	step
	done chan struct{} // closed when the successor's claim has succeeded
	saw  []string      // the committed rows just after the claim
}

func (s *successor) hasClaimed() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

func (r *run) startTakeover(st step) {
	victim := r.take(rune(st.locks[0]))
	s := &successor{step: st, done: make(chan struct{})}
	r.successor = s
	f := fencedstore.Fence{Resource: victim.Fence.Resource, ID: victim.Fence.ID + 1, Holder: fencedstore.NewHolder()}
	ctx, cancel := context.WithTimeout(background, patience)
	// Wait for an eviction only if the victim still holds its lock. After a release, fenced may
	// refuse to evict a transaction of the same process.
	evicts := st.variant != plain && !victim.Released()
	if evicts {
		victim.over.Store(st.variant == evictingLate)
		ctx = fencedstore.NewLeaseContext(ctx, f, func() time.Duration { return time.Hour })
	}
	go func() {
		defer cancel()
		for ctx.Err() == nil {
			if r.otherStore.Claim(ctx, f) == nil {
				s.saw = r.committed()
				close(s.done)
				return
			}
		}
	}()
	if evicts {
		<-s.done
	}
}

// awaitSuccessor waits until the successor has claimed, or the server says that a guard blocks it.
func (r *run) awaitSuccessor() {
	for r.successor != nil && !r.successor.hasClaimed() && len(r.ask(r.waitingClaims)) == 0 {
		<-time.After(2 * time.Millisecond)
	}
}
