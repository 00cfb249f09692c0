package object

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// partsInFlight bounds the memory of the uploads of one batch, in parts.
const partsInFlight = 4

// partBuffers holds buffers as large as the parts that they were used for.
var partBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// Staging holds the objects that one batch uploads for its commit. One goroutine calls its methods.
type Staging struct {
	store *Store
	f     fencedstore.Fence
	seq   int64

	ctx        context.Context //nolint:containedctx // that of the batch
	background context.Context //nolint:containedctx // ctx, until Close
	cancel     context.CancelFunc
	running    *parallel.Group
	broken     []bucket.Upload // begun and not completed

	mu    sync.Mutex
	names []string
}

// Stage begins the uploads of a batch of f, which has seen version seq of the register.
func (s *Store) Stage(ctx context.Context, f fencedstore.Fence, seq int64) *Staging {
	background, cancel := context.WithCancel(ctx)
	return &Staging{store: s, f: f, seq: seq, ctx: ctx, background: background, cancel: cancel, running: parallel.New(MaxParallel)}
}

// Value is what [Staging.Add] reads.
type Value struct {
	Body io.Reader
	// SizeHint is the size of Body, 0 if it is not known.
	SizeHint int64
	// InlineLimit is the size up to which the value stays in its entry.
	InlineLimit int64
}

// Add reads v to its end, and makes it the value of en. A value that fits one request is sent in
// the background: en is complete after Wait. Add returns the size of a value that stays inline.
func (u *Staging) Add(ctx context.Context, en *register.Entry, v Value) (inline int64, err error) {
	src := &source{r: v.Body, sum: sha256.New()}
	first, err := src.take(v.InlineLimit + 1)
	if err != nil {
		return 0, err
	}
	if int64(len(first)) > v.InlineLimit {
		partSize := max(int64(u.store.partSize), (v.SizeHint+bucket.MaxParts-1)/bucket.MaxParts)
		return 0, guard.WithCause(ctx, u.upload(ctx, en, first, src, partSize))
	}
	en.Value = bytes.Clone(first) // without the buffer's spare room
	src.sum.Write(first)
	src.describe(en)
	return en.Size, nil
}

// upload makes first and the rest of src the data of en.
func (u *Staging) upload(ctx context.Context, en *register.Entry, first []byte, src *source, partSize int64) error {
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
	weight := 1 + buf.Len()/(u.store.partSize/(MaxParallel/partsInFlight))
	return u.running.Go(ctx, weight, func() error {
		defer partBuffers.Put(buf)
		defer src.describe(en)
		return src.hashWhile(buf.Bytes(), func() error {
			names, etag, err := u.store.putValue(u.background, u.f, u.seq, buf, en.Type)
			u.record(names...)
			if err == nil {
				en.Data, en.ETag = names[len(names)-1], etag
			}
			return err
		})
	})
}

func (u *Staging) inParts(ctx context.Context, en *register.Entry, buf *bytes.Buffer, src *source, partSize int64) error {
	en.Data = register.DataName(u.f.ID, u.seq)
	u.record(en.Data)
	upload, err := u.store.bucket.CreateUpload(ctx, u.store.Describe(u.f, en.Data, en.Type))
	if err != nil {
		return err
	}
	if en.ETag, err = u.store.putParts(ctx, upload, buf, src, partSize); err != nil {
		u.broken = append(u.broken, upload)
	}
	src.describe(en)
	return err
}

func (u *Staging) record(names ...string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.names = append(u.names, names...)
}

// Wait waits for the uploads in the background, and returns the first error.
func (u *Staging) Wait() error { return u.running.Wait() }

// Close ends the uploads, and removes their objects if they are unused.
func (u *Staging) Close(unused bool) {
	defer u.cancel()
	if !unused {
		return
	}
	// An upload that is cut short may arrive after its deletion, so it gets a moment to end.
	defer time.AfterFunc(bucket.CleanUpAfter, u.cancel).Stop()
	_ = u.Wait()
	u.store.Discard(u.ctx, u.f.Resource, u.names, u.broken...)
}
