package redisnode

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
)

// maxInFlight is the number of concurrent round trips of a batcher. With two, one travels
// while the server works on the other.
const maxInFlight = 2

// batcher pipelines the commands of concurrent callers. A caller that finds a free slot
// sends at once. Otherwise commands gather, and one of their callers, the leader, sends them
// all when a slot is free. It needs no goroutine, and never delays a command to fill a batch.
type batcher struct {
	mu       sync.Mutex
	inFlight int
	waiting  []*pendingCommand
}

// pendingCommand is a command that waits for a slot.
type pendingCommand struct {
	command  command
	deadline time.Time
	ready    chan struct{} // signals that result or batch is set
	timer    *time.Timer
	result   backend.Result[string]

	// Guarded by the batcher's mutex.
	taken bool
	batch []*pendingCommand // set for the leader
}

// pendingPool never gets a pending whose caller gave up: a leader may still write to it.
var pendingPool = sync.Pool{New: func() any {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return &pendingCommand{ready: make(chan struct{}, 1), timer: t}
}}

// batcherFor returns the batcher of the server of key, or nil if that is unknown or failing.
func (n *Node) batcherFor(ctx context.Context, key string) *batcher {
	if !n.healthy.Load() {
		return nil
	}
	if n.cloned {
		return &n.batcher
	}
	addr, ok := n.clusterPrimary(ctx, key)
	if !ok {
		return nil
	}
	v, ok := n.nodeBatchers.Load(addr)
	if !ok {
		v, _ = n.nodeBatchers.LoadOrStore(addr, new(batcher))
	}
	b, _ := v.(*batcher)
	return b
}

// processBatched is process through b.
func (n *Node) processBatched(ctx context.Context, b *batcher, c command) (string, error) {
	b.mu.Lock()
	if b.inFlight < maxInFlight {
		b.inFlight++
		b.mu.Unlock()
		defer b.releasePermit()
		return n.process(ctx, c)
	}
	p, _ := pendingPool.Get().(*pendingCommand)
	p.command = c
	p.deadline, _ = ctx.Deadline()
	b.waiting = append(b.waiting, p)
	b.mu.Unlock()
	if err := b.wait(ctx, p); err != nil {
		return "", err
	}
	if p.batch != nil {
		defer b.releasePermit()
		if n.cloned {
			n.sendBatch(ctx, p)
		} else if !deadline.Run(ctx, func() { n.sendBatch(ctx, p) }) {
			return "", backend.NoReply(ctx.Err())
		}
	}
	result := p.result
	*p = pendingCommand{ready: p.ready, timer: p.timer}
	pendingPool.Put(p)
	return result.Reply, result.Err
}

// sendBatch ignores the leader's cancellation, which must not fail the other commands.
func (n *Node) sendBatch(ctx context.Context, leader *pendingCommand) {
	commands := make([]command, len(leader.batch))
	for i, p := range leader.batch {
		commands[i] = p.command
	}
	for i, result := range n.processAll(deadline.DetachUntil(ctx, leader.deadline), commands) {
		p := leader.batch[i]
		p.result = result
		if p != leader {
			p.ready <- struct{}{}
		}
	}
}

// wait returns nil when p has its result or leads a batch, and an error when ctx ends.
func (b *batcher) wait(ctx context.Context, p *pendingCommand) error {
	p.timer.Reset(time.Until(p.deadline))
	defer p.timer.Stop()
	err := context.DeadlineExceeded
	select {
	case <-p.ready:
		return nil
	case <-p.timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case p.batch != nil: // the others depend on it
		<-p.ready
		return nil
	case p.taken:
		return backend.NoReply(err)
	}
	b.waiting = slices.DeleteFunc(b.waiting, func(other *pendingCommand) bool { return other == p })
	return err // as go-redis reports a command that was not sent
}

// releasePermit passes the slot to the waiting commands, or frees it. The caller with the
// latest deadline leads, so that nobody is kept beyond their own.
func (b *batcher) releasePermit() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.waiting) == 0 {
		b.inFlight--
		return
	}
	size := min(len(b.waiting), backend.MaxBatch)
	batch := slices.Clone(b.waiting[:size])
	b.waiting = slices.Delete(b.waiting, 0, size)
	leader := batch[0]
	for _, p := range batch {
		p.taken = true
		if p.deadline.After(leader.deadline) {
			leader = p
		}
	}
	leader.batch = batch
	leader.ready <- struct{}{}
}
