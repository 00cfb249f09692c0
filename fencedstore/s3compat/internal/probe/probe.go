// Package probe tests with scratch objects whether a store can fence. Knowing the provider is not
// enough: support differs by version, bucket setting and operation.
package probe

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// scratchFolder holds the probe's objects. No resource has this folder.
const scratchFolder = "~probe/"

// Check is the result of one test of the store.
type Check struct {
	Name   string
	OK     bool
	Detail string
}

func newCheck(name, detail string, err error) Check {
	if err != nil {
		detail = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	return Check{Name: name, OK: err == nil, Detail: detail}
}

// Findings are the results of [Run]. s3compat.Report documents the fields.
type Findings struct {
	Key                   string // the scratch object's key
	Checks, Features      []Check
	UniqueETag, Versioned bool
	Requests              int
}

// Run tests whether the store can fence, and sets b.Traits. It returns an error unless every
// required check passes. If readOnly is true, it only checks that the bucket answers a read.
func Run(ctx context.Context, b *bucket.Bucket, layout register.Layout, readOnly bool) (Findings, error) {
	folder := layout.Root() + scratchFolder
	name := rand.Text()
	key := folder + name
	p := &prober{bucket: b, ctx: ctx, key: key, found: &Findings{Key: key}}
	var err error
	if readOnly {
		err = p.run([]step{{"the bucket answers reads", p.checkReadable}})
	} else {
		err = p.run(p.writeSteps())
		p.remove()
	}
	if err == nil && !readOnly {
		err = p.checkFeatures(folder + register.DataPrefix + name)
	}
	p.found.Requests = b.Requests()
	return *p.found, err
}

// prober runs checks on one scratch object.
type prober struct {
	bucket *bucket.Bucket
	ctx    context.Context //nolint:containedctx // lives as long as the call to Run
	key    string
	stored []byte // what the object must hold
	etag   string // the ETag that the object must have

	found *Findings
}

// sibling returns a prober with a scratch object of its own.
func (p *prober) sibling(suffix string) *prober {
	return &prober{bucket: p.bucket, ctx: p.ctx, key: p.key + suffix, found: p.found}
}

// remove deletes the scratch object. A failure is harmless, because no scratch key is used twice.
func (p *prober) remove() {
	ctx, cancel := bucket.CleanUpContext(p.ctx)
	defer cancel()
	_ = p.bucket.Delete(ctx, p.key)
}

// step is one named test of the store.
type step struct {
	name string
	ask  func() (detail string, err error)
}

func (p *prober) run(steps []step) error {
	for _, s := range steps {
		detail, err := s.ask()
		p.found.Checks = append(p.found.Checks, newCheck(s.name, detail, err))
		badConditions := errors.Is(err, s3err.ErrConditionsIgnored) || errors.Is(err, s3err.ErrConditionsUnsupported)
		if p.found.Versioned && badConditions {
			err = fmt.Errorf("%w; the bucket has versioning, with which Ceph, for one, cannot fence", err)
		}
		if badConditions || errors.Is(err, s3err.ErrStaleReads) {
			return fmt.Errorf("%w (expected: %s)", err, s.name)
		}
		if err != nil { // the step says nothing about a wrong bucket, address or login
			return err
		}
		p.bucket.MarkReached()
	}
	return nil
}
