package quorum

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/internal/retry"
)

// passRound counts the votes on a proposal that passes the lock from one holder to another.
type passRound struct{ *round }

// decide returns the result of a hand-over. Absent means that the lock is lost, because too few
// nodes confirmed that the old holder had it.
func (r passRound) decide(pending int) (result backend.Result[backend.AcquireReply], ok bool) {
	q := r.quorum
	lacking := r.absent + r.taken
	voted := r.yes + r.behind + lacking
	switch {
	case r.yes >= q.majority:
		return r.round.decide(pending)
	case lacking >= q.majority:
		result.Reply.Status = backend.Absent
	case r.behind > 0 && voted >= q.majority && lacking <= q.Tolerance():
		result.Reply.Status = backend.Behind
	case pending > 0:
		return result, false
	case voted < q.majority:
		result.Err = r.failure()
	case lacking <= q.Tolerance():
		// The unreachable nodes might complete a majority. Give up the lock anyway, because waiting
		// for them would block the resource for the whole outage.
		result.Reply = backend.AcquireReply{Status: backend.Absent, Undecided: r.failure()}
	default:
		result.Reply.Status = backend.Absent
	}
	return result, true
}

// awaitOldHolders delays a hand-over on n while the old holder's acquire is still in flight to n.
// Otherwise the hand-over could arrive first, and find no lock to pass.
//
// Call done after sending the hand-over. Until then, background cleanup does not delete the old
// holder's lock from n.
func (n *node) awaitOldHolders(reqs []backend.ProposeRequest) (done func()) {
	var delayed []backend.ProposeRequest
	var writes []<-chan struct{}
	for _, req := range reqs {
		if req.From == nil {
			continue
		}
		if finished := ballotOf(*req.From).followWrite(n.index); finished != nil {
			delayed = append(delayed, req)
			writes = append(writes, finished)
		}
	}
	if delayed == nil {
		return func() {}
	}
	// Do not delay the hand-over for long, or it could leave an orphaned lock on n:
	//  1. The other nodes complete the hand-over without n.
	//  2. The receiving process cleans up n, for the last time after RecheckAfter.
	//  3. Our delayed request reaches n, and sets a lock that nobody will delete.
	end := time.Now().Add(backend.RecheckAfter / 2)
	for _, finished := range writes {
		retry.Sleep(time.Until(end), finished, nil)
	}
	return func() {
		for _, req := range delayed {
			// followWrite suspended the cleanup of the old holder's lock by registering a dummy
			// write. Finish that write as refused (Behind), so that the cleanup resumes.
			n.finishWrite(*req.From, req.TTL, 0, backend.Behind, nil)
		}
	}
}

// retireOldHolders deletes the old holder's lock from the nodes that missed a successful hand-over.
func retireOldHolders(rs *responses[backend.AcquireReply], reqs []backend.ProposeRequest, results []backend.Result[backend.AcquireReply]) {
	var passed []int
	for i, req := range reqs {
		if req.From != nil && results[i].Reply.Status == backend.Granted {
			// A renewal may still be replicating the old holder's lock to nodes that lacked it.
			// Stop that, and delete any copy that arrives late.
			ballotOf(*req.From).voidAll(0)
			passed = append(passed, i)
		}
	}
	if len(passed) == 0 {
		return
	}
	// Wait for each node's response. An earlier deletion could overtake the hand-over request, and
	// leave it no lock to pass.
	rs.visit(func(r response[backend.AcquireReply]) {
		for _, i := range passed {
			if r.results[i].Reply.Status != backend.Granted {
				r.node.withdrawer.add(*reqs[i].From, reqs[i].TTL, undo{upTo: backend.AllFences, recheck: true})
			}
		}
		r.node.withdrawer.start()
	})
}
