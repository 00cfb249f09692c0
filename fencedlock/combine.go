package fencedlock

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// slots is how many round trips a combiner has under way at once. With two,
	// one is on its way while the server works on the other.
	slots = 2
	// maxShared bounds the commands that share a round trip.
	maxShared = 256
)

// combiner has callers share round trips. A caller that finds a free slot sends its own
// command, at the cost of a mutex. While all slots are busy, commands gather; when one is
// free, one of their callers sends them all. That takes no goroutine and no timer, and no
// command is held back to wait for others.
type combiner struct {
	mu      sync.Mutex
	busy    int
	waiting []*rider
}

// rider is one command that waits to share a round trip.
type rider struct {
	call                // a copy: a caller that gave up may reuse its own
	at    time.Time     // when its caller leaves
	done  chan struct{} // has room for one
	timer *time.Timer

	// Guarded by the combiner's mutex.
	taken bool
	batch []*rider // set if its caller is to send the batch

	reply string
	err   error
}

// combinerOf returns the combiner of the server that c goes to, nil if that is unknown.
// Each server has its own, so that one that does not answer holds up no others.
func (b *redisBackend) combinerOf(ctx context.Context, c *call) *combiner {
	if b.own {
		return &b.combiner
	}
	cluster, ok := b.rdb.(*redis.ClusterClient)
	if !ok {
		return nil
	}
	node, err := cluster.MasterForKey(ctx, c.keys.lock)
	if err != nil {
		return nil
	}
	addr := node.Options().Addr
	m, ok := b.byNode.Load(addr)
	if !ok {
		m, _ = b.byNode.LoadOrStore(addr, new(combiner))
	}
	found, _ := m.(*combiner)
	return found
}

// runShared is run, but shares a round trip when many call at once.
func (b *redisBackend) runShared(ctx context.Context, m *combiner, c *call) (string, error) {
	m.mu.Lock()
	if m.busy < slots {
		m.busy++
		m.mu.Unlock()
		defer m.next()
		return b.run(ctx, c, false)
	}
	r, _ := riders.Get().(*rider)
	r.call = *c
	r.at, _ = ctx.Deadline()
	m.waiting = append(m.waiting, r)
	m.mu.Unlock()
	if err := m.wait(ctx, r); err != nil {
		return "", err
	}
	if r.batch != nil {
		if err := b.send(ctx, m, r.batch); err != nil {
			return "", err
		}
	}
	reply, err := r.reply, r.err
	*r = rider{done: r.done, timer: r.timer}
	riders.Put(r)
	return reply, err
}

// riders are free for reuse: answered, and referred to by nobody. A rider whose caller
// gave up never comes back here.
var riders = sync.Pool{New: func() any {
	t := time.NewTimer(time.Hour)
	t.Stop()
	return &rider{done: make(chan struct{}, 1), timer: t}
}}

// wait returns nil when the command is answered, or when the caller is to send its batch,
// and an error when the caller has given up.
func (m *combiner) wait(ctx context.Context, r *rider) error {
	r.timer.Reset(time.Until(r.at))
	defer r.timer.Stop()
	err := context.DeadlineExceeded
	select {
	case <-r.done:
		return nil
	case <-r.timer.C:
	case <-ctx.Done():
		err = ctx.Err()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case r.batch != nil: // the others count on it
		<-r.done
		return nil
	case r.taken:
		return &faultError{err: err, ran: true}
	}
	m.waiting = slices.DeleteFunc(m.waiting, func(o *rider) bool { return o == r })
	return err // go-redis returns the same when nothing was sent
}

// next hands the slot on to the commands that have gathered, or frees it. The caller with
// the latest deadline sends them, so that no caller is kept beyond its own.
func (m *combiner) next() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.waiting) == 0 {
		m.busy--
		return
	}
	n := min(len(m.waiting), maxShared)
	batch := slices.Clone(m.waiting[:n])
	m.waiting = slices.Delete(m.waiting, 0, n)
	sender := batch[0]
	for _, r := range batch {
		r.taken = true
		if r.at.After(sender.at) {
			sender = r
		}
	}
	sender.batch = batch
	sender.done <- struct{}{}
}

// send runs a batch and hands the slot on. If the client cannot be made to honour
// deadlines, send leaves the batch to it at the sender's deadline: the slot is not kept
// for it.
func (b *redisBackend) send(ctx context.Context, m *combiner, batch []*rider) error {
	defer m.next()
	if b.own {
		b.runBatch(ctx, batch)
		return nil
	}
	if !finished(ctx, func() { b.runBatch(ctx, batch) }) {
		return &faultError{err: ctx.Err(), ran: true}
	}
	return nil
}

// runBatch runs a batch in one round trip. ctx is the sender's. Only its deadline counts:
// a caller that gives up fails nobody else's command.
func (b *redisBackend) runBatch(ctx context.Context, batch []*rider) {
	at, _ := ctx.Deadline()
	ctx = &callContext{Context: ctx, at: at, free: true}
	p := b.rdb.Pipeline()
	cmds := make([]*redis.StringCmd, len(batch))
	for i, r := range batch {
		cmds[i] = b.newCmd(ctx, &r.call, false)
		_ = p.Process(ctx, cmds[i])
	}
	if len(batch) == 1 {
		_ = b.rdb.Process(ctx, cmds[0])
	} else {
		execPipeline(ctx, p)
	}
	for i, r := range batch {
		r.reply, r.err = cmds[i].Result()
		if r.batch == nil {
			r.done <- struct{}{}
		}
	}
}
