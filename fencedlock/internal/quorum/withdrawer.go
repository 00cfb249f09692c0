package quorum

import (
	"context"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
	"github.com/fenced-go/fenced/internal/retry"
)

// Deleting leftover locks from a node is best effort. These constants limit how many deletions may
// be pending per node, and how long each is retried. They do not apply to a Release that returns an
// error: package cleanup retries that.
const (
	maxWithdrawals   = 50_000
	maxWithdrawalAge = time.Minute
)

// withdrawer removes unwanted locks from one node in the background. For a release with KeepFor, it
// sets the lock's expiry instead. Its goroutine runs only while withdrawals are pending.
type withdrawer struct {
	node  *node
	added chan struct{}

	mu      sync.Mutex
	pending map[string]*withdrawal // by lock key and holder
	running bool
}

type withdrawal struct {
	undo
	owner        backend.Owner
	due, expires time.Duration
	answered     bool
}

func (d *withdrawal) key() string { return d.owner.Keys.Lock + " " + d.owner.Holder }

func newWithdrawer(n *node) *withdrawer {
	return &withdrawer{node: n, added: make(chan struct{}, 1), pending: map[string]*withdrawal{}}
}

// withdraw deletes o's lock, in the background, from each node where the lock's fence is at most
// upTo.
func (q *Quorum) withdraw(o backend.Owner, ttl time.Duration, upTo int64) {
	for i, u := range ballotOf(o).voidUpTo(upTo) {
		q.nodes[i].withdrawer.add(o, ttl, u)
		q.nodes[i].withdrawer.start()
	}
}

// add queues the deletion of o's lock from the node. The deletion is retried until the lock has
// expired, but at most for maxWithdrawalAge. Call start afterwards.
func (w *withdrawer) add(o backend.Owner, ttl time.Duration, u undo) {
	q := w.node.quorum
	now := q.now()
	d := &withdrawal{undo: u, owner: o, due: now, expires: now + min(max(ttl, q.config.TTL), maxWithdrawalAge)}
	w.mu.Lock()
	if old := w.pending[d.key()]; old != nil {
		d.upTo = max(d.upTo, old.upTo)
		if old.recheck {
			d.recheck = true
		}
	} else if len(w.pending) >= maxWithdrawals {
		w.mu.Unlock()
		q.config.Logger.Warn("fencedlock: a node of the quorum may keep a lock that nobody holds; it expires by itself", "node", w.node.Addr, "key", o.Keys.Lock)
		return
	}
	w.pending[d.key()] = d
	w.mu.Unlock()
}

// start launches or wakes the goroutine that sends the queued lock deletions.
func (w *withdrawer) start() {
	w.mu.Lock()
	launch := len(w.pending) > 0 && !w.running
	if launch {
		w.running = true
	}
	w.mu.Unlock()
	if launch {
		w.node.quorum.tasks.Go(w.run)
	} else {
		task.Notify(w.added)
	}
}

// run sends the queued lock deletions until none is left. After Close, it drops the rest as soon as
// one batch gets no answer.
func (w *withdrawer) run() {
	q := w.node.quorum
	for {
		batch, wait := w.next()
		switch {
		case len(batch) == 0 && wait == 0:
			return
		case len(batch) == 0:
			retry.Sleep(wait, w.added, q.tasks.Done())
		case !w.node.breaker.allow(q.now(), q.tasks.Stopped()):
			w.postponeAll(q.now() + minCooldown + retry.Jitter(minCooldown))
		case !w.send(batch) && q.tasks.Stopped():
			w.dropAll()
			return
		}
	}
}

// next returns the withdrawals that are due, or else how long to wait. If both results are zero,
// the goroutine must exit. After Close, every withdrawal is due at once, for one last attempt.
func (w *withdrawer) next() (batch []*withdrawal, wait time.Duration) {
	closing := w.node.quorum.tasks.Stopped()
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.node.quorum.now()
	for key, d := range w.pending {
		switch {
		case now >= d.expires:
			delete(w.pending, key)
		case d.due > now && !closing:
			if wait == 0 || d.due-now < wait {
				wait = d.due - now
			}
		case len(batch) < backend.MaxBatch:
			batch = append(batch, d)
			if closing {
				delete(w.pending, key)
			}
		}
	}
	w.running = len(w.pending) > 0 || len(batch) > 0
	return batch, wait
}

// send asks the node to delete the locks in batch, and schedules the retries. It reports whether
// any request got an answer.
func (w *withdrawer) send(batch []*withdrawal) (answered bool) {
	n := w.node
	now := n.quorum.now()
	reqs := make([]backend.WithdrawRequest, len(batch))
	for i, d := range batch {
		reqs[i] = backend.WithdrawRequest{Owner: d.owner, UpTo: d.upTo, KeepFor: ballotOf(d.owner).keepRemaining(now)}
	}
	ctx, cancel := context.WithTimeout(context.Background(), n.quorum.Timeouts().Request())
	defer cancel()
	results := track(ctx, n, false, func() []backend.Result[backend.Status] { return n.Voter.Withdraw(ctx, reqs) })
	w.mu.Lock()
	defer w.mu.Unlock()
	now = n.quorum.now()
	for i, d := range batch {
		if results[i].Reply == backend.Released && d.upTo == backend.AllFences {
			ballotOf(d.owner).setReleased(n.index)
		}
		failed := backend.IsTransient(results[i].Err)
		if !failed {
			answered = true
		}
		switch {
		case w.pending[d.key()] != d: // add has queued a newer deletion for this lock meanwhile
		case failed:
			d.due = now + retry.Backoff(2)
		case d.recheck && !d.answered:
			d.answered = true
			d.due = now + backend.RecheckAfter
		default:
			delete(w.pending, d.key())
		}
	}
	return answered
}

func (w *withdrawer) postponeAll(due time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.pending {
		d.due = max(d.due, due)
	}
}

func (w *withdrawer) dropAll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.pending)
	w.running = false
}
