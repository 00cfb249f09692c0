package quorum

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// passRound counts the votes on a proposal that passes the lock from one holder to another.
type passRound struct{ *round }

// decide replies Absent if a majority has answered, but too few nodes had the old holder's lock.
// The caller then withdraws its votes, and the lock is lost, even if the failed nodes still have
// it. The alternative is to retry until those nodes return, which would block the resource
// meanwhile.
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
// The wait is shorter than RecheckAfter. Otherwise a hand-over's lock could reach n after the
// receiver's last cleanup, and stay there.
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
			// Allow withdrawals again, which followWrite has held back. The status Behind records
			// that nothing was written.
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
