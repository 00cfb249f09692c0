package quorum

import (
	"cmp"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// ballot tracks which nodes may have one owner's lock, so that no copy is left behind when replies
// come late, out of order, or never. A "write" is any request that may put the lock on a node.
type ballot struct {
	mu           sync.Mutex
	votes        []vote        // indexed by node
	proposed     int64         // the highest fence that we have asked the nodes for
	seen         int64         // the highest fence in any reply
	granted      int64         // the highest fence that a majority granted or reserved
	withdrawUpTo int64         // we have given up our locks with fences up to this one, and must delete them
	keepUntil    time.Duration // until when the resource stays locked after the release (KeepFor), or 0
	// rank is when the caller began to wait, or 0 if it never did. Nodes sort their waiters by
	// rank.
	rank int64
}

// vote tracks one caller's lock on one node: what the node may have stored, and which requests are
// in flight.
type vote struct {
	fence       int64 // the highest fence that the node may have accepted, or 0
	writes      int   // number of requests in flight that may set the lock
	unordered   bool  // writes overlapped, and may arrive in any order
	replyLost   bool  // a write got no reply, so it may still reach the node
	withdrawing bool  // a lock from an earlier attempt is being deleted, but may still exist
	released    bool  // the node confirmed the release
	queued      bool  // the node may list the owner as a waiter

	nextWrite chan struct{} // closed when a write finishes; made on demand

	// These fields handle a release that races with requests that set the lock.
	releaseDue          bool // a release is about to be sent
	releases            int  // number of releases in flight
	queuedDuringRelease bool // the node replied Queued while a release was in flight
	severalWrites       bool // a second request could recreate the lock after the release deletes it
	writeDuringRelease  bool // a request that sets the lock finished while a release was in flight
	// writeCancelled says that a request created the lock, and a release deleted it before that
	// request's reply arrived. The reply then needs no cleanup.
	writeCancelled bool
}

// undo is an instruction to delete our lock from a node if its fence is at most upTo.
type undo struct {
	upTo    int64
	recheck bool // delete again later, in case a delayed request recreates the lock
}

// effect is what a write did to a node.
type effect uint8

const (
	writeAccepted effect = iota + 1
	writeUnknown
	writeRefused // nothing changed
	ownerAbsent  // nothing changed, and the node does not have this owner's lock
)

func effectOf(status backend.Status, err error) effect {
	switch {
	case backend.MaybeApplied(err):
		return writeUnknown
	case err != nil, status == backend.Behind:
		return writeRefused
	case status == backend.Granted, status == backend.Renewed:
		return writeAccepted
	}
	return ownerAbsent
}

// ballotOf returns the value that Quorum.NewSession made for o.
func ballotOf(o backend.Owner) *ballot {
	b, _ := o.Session.(*ballot)
	return b
}

// nextProposal allocates 1+reserve consecutive fence IDs, none below floor, and returns the first.
// The IDs exceed those of all earlier attempts, so that the delayed cleanup of an earlier attempt
// cannot delete the new lock.
func (b *ballot) nextProposal(floor, reserve int64) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	id := max(floor, b.proposed+1, b.seen+1)
	b.proposed = id + reserve
	return id
}

// assignRank returns the owner's rank among the waiters. The first call sets the rank to now.
func (b *ballot) assignRank(now int64) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.rank = cmp.Or(b.rank, now)
	return b.rank
}

func (b *ballot) setQueued(node int, queued bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.votes[node].queued = queued
}

func (b *ballot) observe(id int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.seen = max(b.seen, id)
}

func (b *ballot) highestSeen() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.seen
}

func (b *ballot) setGranted(lastID int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.granted = max(b.granted, lastID)
}

// highestGranted returns the last ID in the range of fences that a majority granted. held is false
// once we have given up that lock.
func (b *ballot) highestGranted() (lastID int64, held bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.granted, b.granted > b.withdrawUpTo
}

func (b *ballot) beginWrite(node int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.votes[node].beginWrite()
}

func (v *vote) beginWrite() {
	v.unordered = v.writes > 0
	v.writes++
	if v.releases > 0 {
		v.severalWrites = true
	}
}

// followWrite returns a channel that is closed when the next write to the node finishes, or nil if
// no write is in flight. A write is a request that sets the lock.
//
// After a non-nil result, the caller must call finishWrite.
func (b *ballot) followWrite(node int) <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := &b.votes[node]
	if v.writes == 0 {
		return nil
	}
	// The caller is about to hand this lock over, so background cleanup must not delete it.
	// Register a dummy write, because cleanup waits until all writes have finished.
	v.beginWrite()
	if v.nextWrite == nil {
		v.nextWrite = make(chan struct{})
	}
	return v.nextWrite
}

// finishWrite records the effect of a write on the node. If the node may now have a lock that the
// owner has given up, it returns what to withdraw, and true.
func (b *ballot) finishWrite(node int, fence int64, e effect) (undo, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := &b.votes[node]
	v.writes--
	if v.nextWrite != nil {
		close(v.nextWrite)
		v.nextWrite = nil
	}
	switch {
	case e == writeAccepted:
		v.fence = max(v.fence, fence)
	case e == writeUnknown:
		v.fence = max(v.fence, fence)
		v.replyLost = true
	case e == ownerAbsent && fence > v.fence && !v.replyLost && !v.unordered:
		v.fence = 0
	}
	switch {
	case !v.unwanted(b.withdrawUpTo):
	// If a release is about to be sent, let it delete the lock. If we deleted the lock first, the
	// release would report it as lost.
	case v.releaseDue:
	case v.releases > 0:
		v.writeDuringRelease = true // a release is in flight, so let finishRelease decide on the cleanup
	case v.writeCancelled && e == writeAccepted:
		v.clear()
	default:
		v.withdrawing = true
		return undo{upTo: b.withdrawUpTo, recheck: v.clear()}, true
	}
	return undo{}, false
}

func (v *vote) unwanted(withdrawUpTo int64) bool {
	return v.writes == 0 && v.fence != 0 && v.fence <= withdrawUpTo
}

func (v *vote) clear() (replyLost bool) {
	replyLost = v.replyLost
	v.fence = 0
	v.replyLost = false
	return replyLost
}

// voidUpTo gives up the lock on each node that granted it with a fence of at most id. It returns
// the requests that delete the lock from those nodes, by node index. The caller must send them.
func (b *ballot) voidUpTo(id int64) (undos map[int]undo) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.withdrawUpTo = max(b.withdrawUpTo, id)
	for i := range b.votes {
		// This skips nodes with a write in flight. finishWrite cleans those up later.
		if v := &b.votes[i]; v.unwanted(b.withdrawUpTo) {
			if undos == nil {
				undos = make(map[int]undo)
			}
			v.withdrawing = true
			undos[i] = undo{upTo: id, recheck: v.clear()}
		}
	}
	return undos
}

// voidAll records that we have given up the lock, so that it is deleted from any node that grants
// it late.
//
// It returns how many nodes have already confirmed a release, so that a retried Release can count
// them toward its majority.
func (b *ballot) voidAll(keepUntil time.Duration) (released int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.withdrawUpTo = backend.AllFences
	b.keepUntil = keepUntil
	for _, v := range b.votes {
		if v.released {
			released++
		}
	}
	return released
}

// finishQueueing handles a Queued reply from the node. It returns true if the caller must remove
// the new queue entry, because the owner has stopped waiting meanwhile.
func (b *ballot) finishQueueing(node int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := &b.votes[node]
	if v.releases > 0 {
		// The release in flight may miss the owner's new queue entry. This flag makes finishRelease
		// ask for the entry's removal.
		v.queuedDuringRelease = true
		return false
	}
	// A release that has already finished may have run before the queue entry existed.
	return b.withdrawUpTo == backend.AllFences && !v.releaseDue
}

func (b *ballot) keepRemaining(now time.Duration) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return max(b.keepUntil-now, 0)
}

func (v *vote) needsRelease() bool { return v.releaseDue || v.writes > 0 || v.fence > 0 || v.queued }

func (b *ballot) needsRelease(node int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.votes[node].needsRelease()
}

// announceRelease keeps background cleanup from deleting a lock that we are about to release.
// Otherwise the release would find no lock, and report it as lost.
//
// Afterwards, call beginRelease or skipRelease for each node that needs the release.
func (b *ballot) announceRelease() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.votes {
		b.votes[i].releaseDue = b.votes[i].needsRelease()
	}
}

func (b *ballot) skipRelease(node int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.votes[node].releaseDue = false
}

func (b *ballot) beginRelease(node int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := &b.votes[node]
	if v.releases == 0 {
		v.severalWrites = v.writes > 1 || (v.writes == 1 && (v.fence > 0 || v.withdrawing))
	}
	v.releaseDue = false
	v.releases++
}

// finishRelease records the node's result for a release. If the node may still have the owner's
// lock or queue entry, it returns a deletion for the caller to send, and true.
func (b *ballot) finishRelease(node int, result backend.Result[backend.Status]) (undo, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	v := &b.votes[node]
	v.releases--
	if result.Err != nil {
		return undo{upTo: backend.AllFences, recheck: true}, true // v is not cleared, so a retried release asks this node again
	}
	found := result.Reply == backend.Released
	// A concurrent write may have set the lock after the release ran.
	overtaken := (!found || v.severalWrites) && v.writeDuringRelease && v.writes == 0
	if found {
		v.released = true
	}
	requeued := v.queuedDuringRelease
	v.queued = false
	v.queuedDuringRelease = false
	v.writeCancelled = found && v.writes == 1 && v.fence == 0 && !v.severalWrites
	v.writeDuringRelease = false
	// If a request that sets the lock is still in flight, keep this node's state. finishWrite needs
	// it to decide whether to delete the lock again.
	replyLost := false
	if v.writes == 0 {
		replyLost = v.clear()
	}
	return undo{upTo: backend.AllFences, recheck: replyLost}, overtaken || replyLost || requeued
}

// setReleased records that the release has taken effect on the node: the lock is deleted, or set to
// expire after KeepFor.
func (b *ballot) setReleased(node int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.votes[node].clear()
	b.votes[node].released = true
}

func (b *ballot) isReleased(node int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.votes[node].released
}
