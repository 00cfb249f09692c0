package fencedlock

import (
	"context"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// copyOf returns a client over the connections of c, with its hooks, that honours
// deadlines while a command is in flight and never sends one twice. By default a
// *redis.Client ignores deadlines once a command is sent, so that a stuck socket would
// hold up a lock. Both are options of a whole client, hence the copy.
func copyOf(c *redis.Client) *redis.Client {
	own := c.WithTimeout(callTimeout)
	restoreHooks(own, c)
	o := own.Options() // the copy's own
	o.ContextTimeoutEnabled = true
	o.MaxRetries = 0
	if o.Limiter != nil {
		o.Limiter = limiter{o.Limiter}
	}
	return own
}

// limiter marks the commands that a Limiter refuses as not sent.
type limiter struct{ redis.Limiter }

// Allow implements [redis.Limiter].
func (l limiter) Allow() error {
	if err := l.Limiter.Allow(); err != nil {
		return &faultError{err: err}
	}
	return nil
}

// callContext bounds a command by a deadline of its own. It costs no timer unless the
// client has to wait for a connection: a socket gets the deadline itself.
type callContext struct {
	context.Context
	at   time.Time
	free bool // the end of the embedded context does not count

	mu     sync.Mutex
	looked bool            // Done was called
	waits  context.Context // fires at the deadline; made by the second call of Done
}

// bounded returns ctx with a deadline no later than d from now.
func bounded(ctx context.Context, d time.Duration) *callContext {
	return new(callContext).bound(ctx, d)
}

func (c *callContext) bound(ctx context.Context, d time.Duration) *callContext {
	c.Context, c.at = ctx, time.Now().Add(d)
	if end, ok := ctx.Deadline(); ok && end.Before(c.at) {
		c.at = end
	}
	return c
}

// detached returns the values of ctx with a deadline d from now in place of its
// end.
func detached(ctx context.Context, d time.Duration) *callContext {
	return new(callContext).detach(ctx, d)
}

func (c *callContext) detach(ctx context.Context, d time.Duration) *callContext {
	c.Context, c.at, c.free = ctx, time.Now().Add(d), true
	return c
}

// Deadline implements [context.Context].
func (c *callContext) Deadline() (time.Time, bool) { return c.at, true }

// Done implements [context.Context]. go-redis calls it once before it takes a free
// connection, and again before it waits for one. The channel fires at the deadline from
// the second call on.
func (c *callContext) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.looked && c.waits == nil {
		ctx, cancel := context.WithDeadline(c.outer(), c.at.Add(-1)) // an equal one relies on the parent to fire
		_ = cancel                                                   // it ends by itself, in a second at most
		c.waits = ctx
	}
	c.looked = true
	return c.ends().Done()
}

// Err implements [context.Context].
func (c *callContext) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ends().Err()
}

// ends is the context whose end counts now. The mutex is held.
func (c *callContext) ends() context.Context {
	if c.waits != nil {
		return c.waits
	}
	return c.outer()
}

// outer is the embedded context, without its end if that does not count.
func (c *callContext) outer() context.Context {
	if c.free {
		return context.Background()
	}
	return c.Context
}

// firing returns a context whose Done fires at the deadline from the first call on,
// unlike that of a callContext.
func firing(ctx context.Context) (context.Context, context.CancelFunc) {
	if c, ok := ctx.(*callContext); ok {
		return context.WithDeadline(c, c.at.Add(-1)) // an equal one relies on c to fire
	}
	return ctx, func() {}
}

// finished runs f and reports whether it returned before ctx ended. It is for clients
// that cannot be made to honour a deadline. Otherwise f is left to the client's own
// timeouts, and what it writes must not be read.
func finished(ctx context.Context, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// runAside runs a command, but leaves it behind when ctx ends.
func (b *redisBackend) runAside(ctx context.Context, c *call, source bool) (string, error) {
	aside := *c // c may be asked again while this one is still under way
	cmd := b.newCmd(ctx, &aside, source)
	if !finished(ctx, func() { _ = b.rdb.Process(ctx, cmd) }) {
		return "", ctx.Err()
	}
	return cmd.Result()
}

// batchAside is runAside for several requests.
func (b *redisBackend) batchAside(ctx context.Context, cs []*call) {
	aside := make([]*call, len(cs))
	for i, c := range cs {
		own := *c
		if c.status != nil {
			own.status = new(*c.status)
		}
		aside[i] = &own
	}
	in := finished(ctx, func() { b.batchNow(ctx, aside) })
	for i, c := range cs {
		if in {
			c.take(aside[i])
		} else {
			c.leave(ctx.Err())
		}
	}
}

// take copies the answer from aside, a copy of c that was sent in its place.
func (c *call) take(aside *call) {
	c.answer, c.err, c.wrote = aside.answer, aside.err, aside.wrote
	if c.status != nil {
		*c.status = *aside.status
	}
}

// leave gives up waiting for the answer to a copy of c.
func (c *call) leave(err error) {
	c.answer, c.err, c.wrote = answer{}, &faultError{err: err, ran: true}, false
}
