// Package probe tests with scratch objects whether a store can fence. The name of the store does
// not tell: versions, bucket settings and operations differ.
package probe

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync/atomic"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Check is one question to a store, with its answer.
type Check struct {
	Name   string
	OK     bool
	Detail string
}

// Findings are what the probe has seen.
type Findings struct {
	Key                   string // of the scratch object
	Checks                []Check
	UniqueETag, Versioned bool
	Requests              int
}

// Run tests the store, and sets the traits of b. It fails closed. With readOnly it sends one read.
func Run(ctx context.Context, b *bucket.Bucket, layout register.Layout, readOnly bool) (Findings, error) {
	key := layout.Root() + "~probe/" + rand.Text() // no resource has this folder
	p := &prober{bucket: b, ctx: ctx, key: key, found: &Findings{Key: key}, requests: new(atomic.Int64)}
	var err error
	if readOnly {
		err = p.run([]step{{"the bucket answers reads", p.readable}})
	} else {
		err = p.run(p.writeSteps())
		p.remove()
	}
	p.found.Requests = int(p.requests.Load())
	return *p.found, err
}

// prober asks its questions with one scratch object.
type prober struct {
	bucket *bucket.Bucket
	ctx    context.Context //nolint:containedctx // lives as long as the call to Run
	key    string
	stored []byte // what the object must hold
	etag   string // and its ETag

	found    *Findings
	requests *atomic.Int64
}

// sibling returns a prober with a scratch object of its own.
func (p *prober) sibling(suffix string) *prober {
	return &prober{bucket: p.bucket, ctx: p.ctx, key: p.key + suffix, found: p.found, requests: p.requests}
}

// remove deletes the scratch object. One that is left is harmless: no name is
// used twice.
func (p *prober) remove() {
	p.requests.Add(1)
	ctx, cancel := bucket.CleanUpContext(p.ctx)
	defer cancel()
	_ = p.bucket.Delete(ctx, p.key)
}

// step is one question to the store.
type step struct {
	name string
	ask  func() (detail string, err error)
}

func (p *prober) run(steps []step) error {
	for _, s := range steps {
		detail, err := s.ask()
		if err != nil {
			detail = err.Error()
		}
		p.found.Checks = append(p.found.Checks, Check{Name: s.name, OK: err == nil, Detail: detail})
		if err != nil {
			return fmt.Errorf("%w (expected: %s)", err, s.name)
		}
		p.bucket.MarkReached()
	}
	return nil
}
