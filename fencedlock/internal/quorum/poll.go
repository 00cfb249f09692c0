package quorum

import (
	"cmp"
	"slices"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// poll combines the nodes' results for one request.
type poll[Reply any] interface {
	add(n *node, result backend.Result[Reply])
	// decide returns true once the pending nodes cannot change the result, at the latest
	// when none is pending.
	decide(pending int) (backend.Result[Reply], bool)
}

// tally counts results by status.
type tally struct {
	quorum             *Quorum
	yes, absent, taken int
	errs               []backend.NodeError
	maybeApplied       bool
}

func (t *tally) add(n *node, result backend.Result[backend.Status]) {
	t.count(n, result.Reply, result.Err)
}

func (t *tally) count(n *node, status backend.Status, err error) {
	if err != nil {
		t.fail(n, err)
		return
	}
	switch status {
	case backend.Granted, backend.Renewed, backend.Released, backend.Forced:
		t.yes++
	case backend.Absent:
		t.absent++
	case backend.Taken, backend.Held, backend.Queued:
		t.taken++
	default: // our fence was too low (Behind), or the node was not asked
	}
}

func (t *tally) fail(n *node, err error) {
	t.errs = append(t.errs, backend.NodeError{Addr: n.Addr, Err: err})
	if backend.MaybeApplied(err) {
		t.maybeApplied = true
	}
}

// gone reports whether the lock is certainly lost, because too many nodes do not have it.
func (t *tally) gone() bool { return t.absent+t.taken > len(t.quorum.nodes)-t.quorum.toKeep }

// lossStatus is the reply for a lock that is gone.
func (t *tally) lossStatus() backend.Status {
	if t.taken > 0 {
		return backend.Taken
	}
	return backend.Absent
}

// failure returns the error for a request that too few nodes answered. The error is transient,
// unless permanent errors alone rule out a majority.
func (t *tally) failure() error {
	q := t.quorum
	slices.SortStableFunc(t.errs, func(a, b backend.NodeError) int { return cmp.Compare(a.Addr, b.Addr) })
	closed := slices.DeleteFunc(slices.Clone(t.errs), func(e backend.NodeError) bool { return !backend.ClientClosed(e.Err) })
	down := slices.DeleteFunc(slices.Clone(t.errs), func(e backend.NodeError) bool { return backend.Starting(e.Err) })
	var err error = &backend.TransientError{
		Err: &backend.QuorumError{Need: q.majority, Of: len(q.nodes), Nodes: t.errs}, ClientClosed: len(closed) > q.Tolerance(),
		Starting: len(down) < len(t.errs) && len(down) <= q.Tolerance(),
	}
	permanent := slices.DeleteFunc(slices.Clone(t.errs), func(e backend.NodeError) bool { return backend.IsTransient(e.Err) })
	if len(permanent) > q.Tolerance() {
		err = permanent[0].Err
	}
	if t.maybeApplied {
		return backend.MarkMaybeApplied(err)
	}
	return err
}

// mostCommon returns the lock that most nodes report; compareLocks breaks ties.
func mostCommon(locks []backend.LockInfo) (top backend.LockInfo, votes int) {
	for _, lock := range locks {
		n := 0
		for _, other := range locks {
			if compareLocks(lock, other) == 0 {
				n++
				// A release may not have reached all nodes yet, so believe any node that saw it.
				if other.Kept {
					lock.Kept = true
				}
			}
		}
		if n > votes || (n == votes && compareLocks(lock, top) < 0) {
			top, votes = lock, n
		}
	}
	return top, votes
}

// compareLocks orders by fence, then by label: two callers may propose the same fence.
func compareLocks(a, b backend.LockInfo) int {
	return cmp.Or(cmp.Compare(a.FenceID, b.FenceID), cmp.Compare(a.Label, b.Label))
}

func compareTTLs(a, b backend.LockInfo) int { return cmp.Compare(a.TTL, b.TTL) }
