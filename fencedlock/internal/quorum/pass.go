package quorum

import (
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// passRound is the poll of a proposal that takes the lock from another holder.
type passRound struct{ *round }

// decide replies Absent if a majority has answered and too few of those nodes had the lock. The
// round then withdraws its votes, so that nobody can take the lock from the old holder any more.
// Waiting for the silent nodes instead would block a resource that the answering nodes can grant anew.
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

// awaitOldHolders keeps a pass from overtaking the old holder's acquire, which would leave n without
// the lock. The old holder is not withdrawn from n until done is called. The wait is short, so that
// the pass still arrives before the recheck of a receiver.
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
			n.finishWrite(*req.From, req.TTL, 0, backend.Behind, nil) // it wrote nothing for the old holder
		}
	}
}

// retireOldHolders removes the old holder of each passed lock from the nodes that did not pass it.
// It waits for each node's response, because a withdrawal could overtake the proposal.
func retireOldHolders(rs *responses[backend.AcquireReply], reqs []backend.ProposeRequest, results []backend.Result[backend.AcquireReply]) {
	var passed []int
	for i, req := range reqs {
		if req.From != nil && results[i].Reply.Status == backend.Granted {
			ballotOf(*req.From).voidAll(0) // stops its repairs, and undoes late ones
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
