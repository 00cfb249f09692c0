// Package publish fences ordinary objects. A store completes a multipart upload only once, so the
// register fences the upload: only an upload that was committed there is ever completed, and a claim
// finishes those that it finds. docs/internals/s3-layout.md describes the protocol.
package publish

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/probe"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Publisher writes the ordinary objects of one bucket. It is safe for concurrent use.
type Publisher struct {
	Bucket    *bucket.Bucket
	Objects   *object.Store
	Registers *commit.Registers
	Layout    register.Layout
	// Now tells the time of the store.
	Now func() time.Time

	localLocks  sync.Map             // a channel for each target or slot in use, which is closed after the use
	conditional atomic.Pointer[bool] // what the probe has found; nil until it has passed
}

// target is a key under one fence. A successor never waits for the turn of an older holder.
type target struct {
	f   fencedstore.Fence
	key string
}

// maxWrites is how many writes of one fence run at once. Their records fit a register even with the
// longest keys, unless they have very many parts.
const maxWrites = 128

// permit is one of the maxWrites places of a fence.
type permit struct {
	f fencedstore.Fence
	n int
}

// acquirePermit waits until fewer than maxWrites calls write under f.
func (p *Publisher) acquirePermit(ctx context.Context, f fencedstore.Fence) (release func(), err error) {
	for n := range maxWrites {
		if release, _ := p.tryLockLocal(permit{f, n}); release != nil {
			return release, nil
		}
	}
	return p.lockLocal(ctx, permit{f, rand.N(maxWrites)})
}

// lockLocal waits until no other call uses what, a target or a slot.
func (p *Publisher) lockLocal(ctx context.Context, id any) (release func(), err error) {
	for {
		release, freed := p.tryLockLocal(id)
		if release != nil {
			return release, nil
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// tryLockLocal returns release if what is free, and otherwise a channel to wait on.
func (p *Publisher) tryLockLocal(id any) (release func(), freed <-chan struct{}) {
	mine := make(chan struct{})
	other, taken := p.localLocks.LoadOrStore(id, mine)
	if taken {
		return nil, other.(chan struct{}) //nolint:errcheck // the map has no other values
	}
	return func() { p.localLocks.Delete(id); close(mine) }, nil
}

// probe tests the store until it has passed once, and reports whether completions get a condition.
func (p *Publisher) probe(ctx context.Context) (conditional bool, err error) {
	if found := p.conditional.Load(); found != nil {
		return *found, nil
	}
	release, err := p.lockLocal(ctx, target{})
	if err != nil {
		return false, err
	}
	defer release()
	if found := p.conditional.Load(); found != nil {
		return *found, nil
	}
	conditional, err = probe.Uploads(ctx, p.Bucket, p.Layout)
	if err == nil {
		p.conditional.Store(&conditional)
	}
	return conditional, err
}

// commit changes the records of t's resource under its fence.
func (p *Publisher) commit(ctx context.Context, t target, change func(*register.Draft) error) error {
	return p.Registers.Commit(ctx, op, t.f, commit.Write{Changes: []commit.Change{func(_ context.Context, d *register.Draft) error {
		return change(d)
	}}})
}

// removeRecord takes the record r out of the register.
func (p *Publisher) removeRecord(ctx context.Context, t target, r *register.Record) error {
	return p.commit(ctx, t, func(d *register.Draft) error {
		d.RemoveRecord(t.key, r)
		return nil
	})
}

// rereadRecord returns the current state of the record r, or nil if it was removed. It fails if the
// register refuses t's fence.
func (p *Publisher) rereadRecord(ctx context.Context, t target, r *register.Record) (*register.Record, error) {
	st, err := p.Registers.Read(ctx, t.f.Resource)
	if err == nil {
		err = commit.CheckWrite(t.f, st.Register)
	}
	if err != nil || !st.Register.Publishing[t.key].Is(r) {
		return nil, err
	}
	return st.Register.Publishing[t.key], nil
}
