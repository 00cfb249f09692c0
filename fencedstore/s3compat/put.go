package s3compat

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"maps"
	"sync"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// PutOptions describe a value. A nil *PutOptions and the zero value mean the
// defaults.
type PutOptions struct {
	// ContentType is the media type, printable ASCII. It is empty by default.
	ContentType string
	// Metadata is kept with the value: UTF-8, at most 2 KiB in all.
	Metadata map[string]string
	// Size is the number of bytes of the body, if known. Values of more than 10 000 times
	// Options.PartSize need it, to get larger parts. The body is read to its end whatever
	// Size says. Zero means not known.
	Size int64
}

const maxMetadata = 2 << 10

func (o *PutOptions) validate() error {
	if !printable(o.ContentType) {
		return pkg.Invalid("ContentType", "is not printable ASCII")
	}
	size := len(o.ContentType)
	for k, v := range o.Metadata {
		if !utf8.ValidString(k) || !utf8.ValidString(v) {
			return pkg.Invalid("Metadata", "is not UTF-8")
		}
		size += len(k) + len(v)
	}
	switch {
	case size > maxMetadata:
		return pkg.Invalid("Metadata", fmt.Sprintf("has %d bytes, at most %d are allowed", size, maxMetadata))
	case o.Size < 0:
		return pkg.Invalid("Size", "is negative")
	}
	return nil
}

// Put sets a key of f's resource to what body holds, which may be of any size: a small
// value is written into the register, a larger one goes to an object of its own, in parts
// when it is large, and becomes visible with the register. Both obey the same rules. A
// Put needs about Options.PartSize of memory. Concurrent calls on one resource share a commit,
// and each succeeds or fails by itself.
//
// Errors are those of [Store.Update]. After a refusal nothing has changed, and
// what was uploaded is removed. After a [fencedstore.ErrUnknownOutcome] nothing
// is removed.
func (s *Store) Put(ctx context.Context, f fencedstore.Fence, key string, body io.Reader, opts *PutOptions) error {
	return s.update(ctx, "put", f, func(b *Batch) error { return b.Put(ctx, key, body, opts) })
}

// Delete removes a key of f's resource, also when it is absent. The register
// stays, with the fence, so that no older holder can bring the key back.
func (s *Store) Delete(ctx context.Context, f fencedstore.Fence, key string) error {
	return s.update(ctx, "delete", f, func(b *Batch) error { return b.Delete(key) })
}

// Copy copies the value of one key of f's resource to another key. No data is moved. From
// another resource, copy with [Store.Get] and [Store.Put].
func (s *Store) Copy(ctx context.Context, f fencedstore.Fence, from, to string) error {
	return s.update(ctx, "copy", f, func(b *Batch) error { return b.Copy(from, to) })
}

// stage reads body to its end and makes an entry of it, uploading what does not
// belong into the register.
func (b *Batch) stage(ctx context.Context, body io.Reader, opts *PutOptions) (*register.Entry, error) {
	if opts == nil {
		opts = new(PutOptions)
	}
	if err := opts.validate(); err != nil {
		return nil, err
	}
	if body == nil {
		return nil, pkg.Invalid("body", "is nil")
	}
	if err := pkg.CheckContext(ctx); err != nil {
		return nil, err
	}
	en := &register.Entry{Type: opts.ContentType, Metadata: maps.Clone(opts.Metadata)}
	limit := b.inlineLimit()
	src := &source{r: body, sum: sha256.New()}
	first, err := src.take(limit + 1)
	if err != nil {
		return nil, err
	}
	if int64(len(first)) <= limit {
		en.Value = bytes.Clone(first) // without the buffer's spare room
		b.room -= src.size
		src.sum.Write(first)
		src.describe(en)
		return en, nil
	}
	return en, guard.WithCause(ctx, b.uploads.add(ctx, en, first, src, opts))
}

// inlineRoom is how many more bytes of values every commit of the resource may carry.
func (s *Store) inlineRoom(ctx context.Context, resource string, st state) (int64, error) {
	if st.reg.Manifest == nil {
		return inlineTotal - st.reg.InlineSize(), nil
	}
	if s.opts.MaxVersion >= register.VersionPaged {
		return 0, nil
	}
	room := int64(inlineTotal)
	err := s.viewOf(resource, st).Range(ctx, "", "", func(_ string, en *register.Entry) bool {
		room -= int64(len(en.Value))
		return true
	})
	if _, missing := errors.AsType[*missingError](err); missing {
		return 0, nil // the commit reads the register again
	}
	return room, err
}

// inlineLimit is the size of the largest value that the batch can still keep inline.
func (b *Batch) inlineLimit() int64 {
	room := b.room
	if b.s.opts.MaxVersion >= register.VersionPaged {
		room = max(room, tinyValue)
	}
	return min(int64(b.s.opts.InlineLimit), room)
}

// source reads a body piece by piece, and counts what it reads.
type source struct {
	r    io.Reader
	sum  hash.Hash
	size int64
	end  bool
}

// hashWhile adds the next piece to the checksum while send runs.
func (src *source) hashWhile(piece []byte, send func() error) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { src.sum.Write(piece) })
	return send()
}

// describe gives en the size and checksum of the whole body.
func (src *source) describe(en *register.Entry) {
	en.Size, en.SHA256 = src.size, hex.EncodeToString(src.sum.Sum(nil))
}

// take reads the next n bytes, or fewer at the end of the body.
func (src *source) take(n int64) ([]byte, error) {
	var buf bytes.Buffer
	err := src.fill(&buf, n)
	return buf.Bytes(), err
}

// fill reads into buf until it holds n bytes, or the body ends.
func (src *source) fill(buf *bytes.Buffer, n int64) error {
	missing := n - int64(buf.Len())
	if src.end || missing <= 0 {
		return nil
	}
	got, err := io.CopyN(buf, src.r, missing)
	src.size += got
	if err == io.EOF { //nolint:errorlint // what wraps it is the error of a body that broke
		src.end = true
		return nil
	}
	return err
}
