package s3compat

import (
	"bytes"
	"context"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// partsInFlight bounds the memory of the uploads of one batch, in units of Options.PartSize.
const partsInFlight = 4

// partBuffers holds buffers as large as the parts that they were used for.
var partBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// uploads are the objects that a batch stages for its commit.
type uploads struct {
	s   *Store
	f   fencedstore.Fence
	seq int64

	ctx        context.Context //nolint:containedctx // that of the Update
	background context.Context //nolint:containedctx // ctx, until close
	cancel     context.CancelFunc
	running    *parallel.Group
	broken     []*upload // those in parts that were begun and not completed

	mu    sync.Mutex
	names []string
}

func (s *Store) newUploads(ctx context.Context, f fencedstore.Fence, seq int64) *uploads {
	background, cancel := context.WithCancel(ctx)
	return &uploads{s: s, f: f, seq: seq, ctx: ctx, background: background, cancel: cancel, running: parallel.New(maxParallel)}
}

// add reads first and the rest of src, and uploads them as the data of en. A value that fits
// one request is sent in the background: en is complete after wait.
func (u *uploads) add(ctx context.Context, en *register.Entry, first []byte, src *source, opts *PutOptions) error {
	partSize := max(int64(u.s.opts.PartSize), (opts.Size+maxParts-1)/maxParts)
	buf := partBuffers.Get().(*bytes.Buffer) //nolint:errcheck,forcetypeassert // New makes no other
	buf.Reset()
	buf.Write(first)
	if err := src.fill(buf, partSize); err != nil {
		return err
	}
	if int64(buf.Len()) >= partSize {
		defer partBuffers.Put(buf)
		return u.inParts(ctx, en, buf, src, partSize)
	}
	weight := 1 + buf.Len()/(u.s.opts.PartSize/(maxParallel/partsInFlight))
	return u.running.Go(ctx, weight, func() error {
		defer partBuffers.Put(buf)
		defer src.describe(en)
		return src.hashWhile(buf.Bytes(), func() error {
			names, etag, err := u.s.single(u.background, u.f, u.seq, buf, en.Type)
			u.record(names...)
			if err == nil {
				en.Data, en.ETag = names[len(names)-1], etag
			}
			return err
		})
	})
}

func (u *uploads) inParts(ctx context.Context, en *register.Entry, buf *bytes.Buffer, src *source, partSize int64) (err error) {
	en.Data = register.DataName(u.f.ID, u.seq)
	u.record(en.Data)
	multipart := u.s.newUpload(u.f, en.Data, en.Type)
	if err := multipart.create(ctx); err != nil {
		return err
	}
	if en.ETag, err = multipart.parts(ctx, buf, src, partSize); err != nil {
		u.broken = append(u.broken, multipart)
	}
	src.describe(en)
	return err
}

func (u *uploads) record(names ...string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.names = append(u.names, names...)
}

func (u *uploads) wait() error { return u.running.Wait() }

// close ends the uploads, and removes their objects if they are unused.
func (u *uploads) close(unused bool) {
	defer u.cancel()
	if !unused {
		return
	}
	// An upload that is cut short may arrive after its deletion, so it gets a moment to end.
	defer time.AfterFunc(cleanUpAfter, u.cancel).Stop()
	_ = u.wait()
	u.s.discard(u.ctx, u.f.Resource, u.names, u.broken...)
}
