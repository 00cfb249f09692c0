package object

import (
	"bytes"
	"context"
	"io"
	"math"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/parallel"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// At most partsInFlight full parts are uploaded at once. To enforce that, each part takes
// partWeight of the upload semaphore's MaxParallel permits.
const (
	partsInFlight = 4
	partWeight    = MaxParallel / partsInFlight
)

// Staging holds the objects that one batch uploads for its commit. It is not safe for concurrent
// use.
type Staging struct {
	store *Store
	f     fencedstore.Fence
	seq   int64

	ctx           context.Context //nolint:containedctx // that of the batch
	background    context.Context //nolint:containedctx // ctx, until Close
	cancel        context.CancelFunc
	running       *parallel.Group
	buffers       buffers
	failedUploads []bucket.Upload // begun and not completed

	mu    sync.Mutex
	names []string
}

// Stage returns a Staging for one batch of writes under f. seq is the register version that the
// caller last saw; it is used to name the objects.
func (s *Store) Stage(ctx context.Context, f fencedstore.Fence, seq int64) *Staging {
	background, cancel := context.WithCancel(ctx)
	return &Staging{store: s, f: f, seq: seq, ctx: ctx, background: background, cancel: cancel, running: parallel.New(MaxParallel)}
}

// Value holds the arguments of [Staging.Add] for one key.
type Value struct {
	Key  string
	Body io.Reader
	// SizeHint is the size of Body, 0 if it is not known.
	SizeHint int64
	// InlineLimit is the size up to which the value is stored in its register entry, instead of in
	// a separate object.
	InlineLimit int64
}

// Add reads v to its end, and makes it the value of en. It returns the number of bytes stored
// inline in en.
//
// A value that is too large to inline may still be uploading when Add returns, so call Wait before
// using en.
func (u *Staging) Add(ctx context.Context, en *register.Entry, v Value) (inline int64, err error) {
	src := &source{r: v.Body}
	prefix, err := src.fill(nil, int(v.InlineLimit)+1)
	if err != nil {
		return 0, err
	}
	if src.size > v.InlineLimit {
		return 0, storekit.WithCause(ctx, u.upload(ctx, en, v, prefix, src))
	}
	en.Value = bytes.Clone(prefix) // clone, so that the entry does not retain the larger buffer
	en.Size = src.size
	en.SHA256 = bucket.NewPayload(prefix).SHA256()
	return en.Size, nil
}

// readFirstPart returns the first part of v: prefix, which was already read, and more bytes from
// src. isFull reports whether buf has reached the part size.
func (u *Staging) readFirstPart(v Value, prefix []byte, src *source) (buf []byte, isFull bool, err error) {
	partSize := max(u.store.partSize, int(min((v.SizeHint-1)/bucket.MaxParts+1, math.MaxInt)))
	size := max(v.SizeHint, src.size)
	if rest, ok := v.Body.(interface{ Len() int }); ok { // such as a bytes.Reader
		size = src.size + int64(max(rest.Len(), 0))
	}
	room := int(min(size, int64(partSize)-1)) + 1 // one extra byte, to detect EOF without growing the buffer
	buf, err = src.fill(append(u.buffers.get(room), prefix...), partSize)
	return buf, len(buf) == partSize, err
}

// upload writes a value to a new S3 object, and points en at it. prefix holds the bytes already
// read from src. A value smaller than one part is sent in the background, with a single PUT.
func (u *Staging) upload(ctx context.Context, en *register.Entry, v Value, prefix []byte, src *source) error {
	buf, isFull, err := u.readFirstPart(v, prefix, src)
	if err != nil {
		return err
	}
	if isFull {
		return u.putInParts(ctx, v.Key, en, buf, src)
	}
	en.Size = src.size
	return u.running.Go(ctx, 1+len(buf)/(u.store.partSize/partWeight), func() error { return u.putWhole(v.Key, en, buf) })
}

// Wait blocks until the background uploads finish, and returns the first error.
func (u *Staging) Wait() error { return u.running.Wait() }

// Close cancels the background uploads. If unused is true, it also deletes the uploaded objects.
func (u *Staging) Close(unused bool) {
	defer u.cancel()
	defer u.buffers.close()
	if !unused {
		return
	}
	// A canceled upload could still reach the store after we delete its object, so give uploads a
	// moment to finish.
	defer time.AfterFunc(bucket.CleanUpGrace, u.cancel).Stop()
	_ = u.Wait()
	u.store.Discard(u.ctx, u.f.Resource, u.names, u.failedUploads...)
}
