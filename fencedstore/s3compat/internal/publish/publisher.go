// Package publish fences ordinary objects, which other programs read directly by their S3 keys. A
// write has three main steps:
//
//  1. Send the data as a multipart upload, which readers cannot see yet.
//  2. Commit: store the upload's ID in the register. This step refuses a stale fence.
//  3. Complete: send CompleteMultipartUpload (a "completion"), which makes the object visible.
//
// If a holder stalls after step 2, the next claim does step 3 for it. A store completes an upload
// only once, so the old holder's late request has no effect. docs/internals/s3-layout.md describes
// the protocol.
//
// Other terms:
//   - A record describes an unfinished write in the register.
//   - An upload has ended once the store reports it as completed or gone, even if its object is not
//     visible.
//   - To withdraw an upload is to note in its record that nobody may complete it.
package publish

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/group"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/probe"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Publisher makes fenced writes of objects that other programs read directly from the bucket. It is
// safe for concurrent use.
type Publisher struct {
	Bucket    *bucket.Bucket
	Objects   *object.Store
	Registers *commit.Registers
	Layout    register.Layout
	// Now estimates the current time on the S3 server.
	Now func() time.Time

	mu          sync.Mutex
	semaphores  map[any]*semaphore   // by target or fence
	conditional atomic.Pointer[bool] // whether CompleteMultipartUpload accepts If-Match and If-None-Match; nil until tested
	probes      group.Queue[struct{}, error]
}

// New returns a Publisher. It sends no request.
func New(b *bucket.Bucket, objects *object.Store, registers *commit.Registers, layout register.Layout, now func() time.Time) *Publisher {
	p := &Publisher{Bucket: b, Objects: objects, Registers: registers, Layout: layout, Now: now}
	p.probes.MaxSize = math.MaxInt
	p.probes.MaxDelay = time.Second // the probe in flight may be stuck
	p.probes.Send = func(ctx context.Context, seal func() []struct{}) error {
		seal()
		return p.runProbe(ctx)
	}
	return p
}

// target identifies what a write locks within this process: an object key under one fence.
// Including the fence keeps a new holder from waiting for an older holder's write of the same key.
type target struct {
	f   fencedstore.Fence
	key string
}

// maxWrites limits the concurrent writes under one fence. Each unfinished write adds a record to
// the register, which has 512 KiB for records. That is enough for maxWrites of them, unless the
// uploads have very many parts.
const maxWrites = 128

// semaphore limits the concurrent calls for one target or fence.
type semaphore struct {
	taken chan struct{} // has an element for each permit in use
	users int           // holders and waiters; Publisher.mu guards it
}

// acquirePermit takes any of f's maxWrites permits, unless ctx ends first.
func (p *Publisher) acquirePermit(ctx context.Context, f fencedstore.Fence) (release func(), err error) {
	return p.acquire(ctx, f, maxWrites)
}

// lockLocal locks t within this process, unless ctx ends first.
func (p *Publisher) lockLocal(ctx context.Context, t target) (release func(), err error) {
	return p.acquire(ctx, t, 1)
}

// acquire takes a permit of id's semaphore, which exists only while it has users.
func (p *Publisher) acquire(ctx context.Context, id any, permits int) (release func(), err error) {
	p.mu.Lock()
	if p.semaphores == nil {
		p.semaphores = make(map[any]*semaphore)
	}
	s := p.semaphores[id]
	if s == nil {
		s = &semaphore{taken: make(chan struct{}, permits)}
		p.semaphores[id] = s
	}
	s.users++
	p.mu.Unlock()
	leave := func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		s.users--
		if s.users == 0 {
			delete(p.semaphores, id)
		}
	}
	select {
	case s.taken <- struct{}{}:
		return func() {
			<-s.taken
			leave()
		}, nil
	case <-ctx.Done():
		leave()
		return nil, ctx.Err()
	}
}

// probe tests the store's multipart uploads, and reports whether CompleteMultipartUpload accepts
// If-Match and If-None-Match. The first successful result is cached.
//
// Calls that arrive during a probe share the next one. A mutex would not do: after one stuck probe,
// each caller would get its turn just before its deadline, and no probe would ever finish.
func (p *Publisher) probe(ctx context.Context) (conditional bool, err error) {
	if found := p.conditional.Load(); found != nil {
		return *found, nil
	}
	var probeErr error
	if done, ok := p.probes.TryAlone(); ok {
		defer done()
		probeErr = p.runProbe(ctx)
	} else {
		probeErr, _, err = p.probes.Do(ctx, struct{}{})
	}
	if err := cmp.Or(err, probeErr); err != nil {
		return false, err
	}
	return *p.conditional.Load(), nil
}

// runProbe sets p.conditional, unless an earlier probe has done so.
func (p *Publisher) runProbe(ctx context.Context) error {
	if p.conditional.Load() != nil {
		return nil
	}
	conditional, err := probe.Uploads(ctx, p.Bucket, p.Layout)
	if err == nil {
		p.conditional.Store(&conditional)
	}
	return err
}

// commit applies change to the register of t's resource, guarded by t's fence.
func (p *Publisher) commit(ctx context.Context, t target, change func(*register.Draft) error) error {
	return p.Registers.Commit(ctx, op, t.f, commit.Write{Changes: []commit.Change{func(_ context.Context, d *register.Draft) error {
		return change(d)
	}}})
}

func (p *Publisher) removeRecord(ctx context.Context, t target, r *register.Record) error {
	return p.commit(ctx, t, func(d *register.Draft) error {
		d.RemoveRecord(t.key, r)
		return nil
	})
}

// rereadRecord returns the current state of the record r, or nil if it was removed. It fails if t's
// fence is no longer current.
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
