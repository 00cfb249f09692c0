package lease

import (
	"sync"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
)

// maxNotifiers bounds the goroutines that report renewals to observers.
const maxNotifiers = 8

// notifier reports renewal results to observers. It has no goroutines of its own: the callbacks run
// on goroutines that have finished renewing a batch.
type notifier struct {
	mu      sync.Mutex
	workers int
	backlog [][]*attempt
}

// notify adds batch to the backlog, and drains the backlog unless maxNotifiers goroutines are
// already draining it.
func (n *notifier) notify(batch []*attempt) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.backlog = append(n.backlog, batch)
	if n.workers == maxNotifiers {
		return
	}
	n.workers++
	defer func() { n.workers-- }()
	for len(n.backlog) > 0 {
		next := n.backlog[0]
		n.backlog[0] = nil
		n.backlog = n.backlog[1:]
		n.report(next)
	}
}

// report unlocks n.mu while it calls the observers. It relocks even if an observer calls
// runtime.Goexit.
func (n *notifier) report(batch []*attempt) {
	n.mu.Unlock()
	defer n.mu.Lock()
	for _, a := range batch {
		switch {
		case a.result.Err != nil && a.lease.Err() == nil:
			a.lease.observer.RenewFailed(a.fenceID, a.result.Err)
		case a.result.Reply == backend.Renewed && a.remaining > 0:
			a.lease.observer.Renewed(a.fenceID, a.remaining)
		}
	}
}
