package quorum

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// passRound counts the votes on a proposal that passes the lock from one holder to another.
type passRound struct{ *round }

// decide replies Absent if a majority has answered, but too few of those nodes had the old holder's
// lock. The new holder's copies are then deleted, and the lock is lost.
//
// This applies even if unreachable nodes might still complete the majority. Retrying until they are
// back would block the resource for the whole outage.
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
		result.Reply = backend.AcquireReply{Status: backend.Absent, Undecided: r.failure()}
	default:
		result.Reply.Status = backend.Absent
	}
	return result, true
}

// awaitOldHolders is called before locks are passed to new holders on n. It waits for the old
// holders' acquires that are still in flight to n, since n has no lock to pass until they arrive.
// Those locks are not withdrawn from n until done is called.
//
// The wait must be shorter than RecheckAfter. The delayed request may create a hand-over ticket's
// lock on n after another process has already accepted the ticket. That process deletes such
// leftovers one last time after RecheckAfter, so a lock that arrived later would stay.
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
	end := time.Now().Add(backend.RecheckAfter / 2)
	for _, finished := range writes {
		retry.Sleep(time.Until(end), finished, nil)
	}
	return func() {
		for _, req := range delayed {
			// End the dummy write that followWrite began, so that the old holder's lock can be
			// withdrawn again. finishWrite treats Behind as a refused write, which changes nothing.
			n.finishWrite(*req.From, req.TTL, 0, backend.Behind, nil)
		}
	}
}

// retireOldHolders cleans up after locks were passed: it withdraws the old holder's lock from the
// nodes that did not accept the new holder. It does so only after a node has responded, so that the
// withdrawal cannot overtake the proposal.
func retireOldHolders(rs *responses[backend.AcquireReply], reqs []backend.ProposeRequest, results []backend.Result[backend.AcquireReply]) {
	var passed []int
	for i, req := range reqs {
		if req.From != nil && results[i].Reply.Status == backend.Granted {
			// Stop copying the old holder's lock to other nodes, and withdraw copies still in
			// flight.
			ballotOf(*req.From).voidAll(0)
			passed = append(passed, i)
		}
	}
	if len(passed) == 0 {
		return
	}
	rs.visit(func(r response[backend.AcquireReply]) {
		for _, i := range passed {
			if r.results[i].Reply.Status != backend.Granted {
				r.node.withdrawer.add(*reqs[i].From, reqs[i].TTL, undo{upTo: backend.AllFences, recheck: true})
			}
		}
		r.node.withdrawer.start()
	})
}
