// Package parallel runs a bounded number of tasks at once. Unlike errgroup, it weighs tasks,
// and raises a task's panic on the goroutine that waits.
package parallel

import (
	"context"
	"sync"

	"github.com/fenced-go/fenced/internal/panics"
)

// Group runs a set of tasks. Its methods must not be called concurrently.
type Group struct {
	permits chan struct{}
	wg      sync.WaitGroup
	relay   panics.Relay

	mu  sync.Mutex
	err error
}

// New returns a Group that limits the total weight of its running tasks to limit.
func New(limit int) *Group { return &Group{permits: make(chan struct{}, limit)} }

// Go waits until weight fits within the limit, and runs task in a goroutine. If ctx ends first or
// an earlier task has failed, Go returns that error instead.
func (g *Group) Go(ctx context.Context, weight int, task func() error) error {
	weight = min(weight, cap(g.permits))
	for taken := range weight {
		select {
		case g.permits <- struct{}{}:
		case <-ctx.Done():
			g.release(taken)
			return ctx.Err()
		}
	}
	if err := g.result(); err != nil {
		g.release(weight)
		return err
	}
	g.wg.Go(func() {
		defer g.release(weight)
		defer g.relay.Catch()
		g.record(task())
	})
	return nil
}

func (g *Group) release(weight int) {
	for range weight {
		<-g.permits
	}
}

func (g *Group) record(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.err == nil {
		g.err = err
	}
}

func (g *Group) result() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.err
}

// Wait waits for all tasks and returns the first error. If a task panicked, Wait panics with the
// same value; a second Wait does not.
func (g *Group) Wait() error {
	g.wg.Wait()
	g.relay.Raise()
	return g.err
}

// Each calls task for 0 to n-1, at most limit at once. It starts none after one has failed.
func Each(ctx context.Context, n, limit int, task func(i int) error) error {
	switch n {
	case 0:
		return nil
	case 1:
		return task(0)
	}
	g := New(limit)
	var stopped error
	for i := 0; i < n && stopped == nil; i++ {
		stopped = g.Go(ctx, 1, func() error { return task(i) })
	}
	if err := g.Wait(); err != nil {
		return err
	}
	return stopped
}
