package s3compat

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"unicode/utf8"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/object"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// PutOptions are the optional arguments of Put. A nil *PutOptions and the zero value mean the
// defaults.
type PutOptions struct {
	// ContentType is the media type, printable ASCII. It is empty by default.
	ContentType string
	// Metadata is kept with the value: UTF-8, at most 2 KiB together with ContentType.
	Metadata map[string]string
	// Size is the body's length in bytes, or zero if unknown. It is required only if the body
	// exceeds 10,000 times Options.PartSize, so that Put can choose larger parts. The body is read
	// to its end whatever Size says.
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

// Put sets a key of f's resource to the contents of body, which may have any size. A small value is
// written into the register. A larger value is uploaded to an object of its own, in parts if
// necessary, and becomes visible when the register refers to it. Up to four parts are sent at once,
// so a Put holds at most five parts in memory. Concurrent calls on one resource share a commit, and
// each succeeds or fails by itself.
//
// Errors are those of [Store.Update]. After a refusal nothing has changed, and
// what was uploaded is removed. After a [fencedstore.ErrUnknownOutcome] nothing
// is removed.
func (s *Store) Put(ctx context.Context, f fencedstore.Fence, key string, body io.Reader, opts *PutOptions) error {
	return s.update(ctx, "put", f, func(b *Batch) error { return b.Put(ctx, key, body, opts) })
}

// Delete removes a key of f's resource. A missing key is not an error. The resource keeps its mark,
// so no older holder can bring the key back.
func (s *Store) Delete(ctx context.Context, f fencedstore.Fence, key string) error {
	return s.update(ctx, "delete", f, func(b *Batch) error { return b.Delete(key) })
}

// Copy copies the value of one key of f's resource to another key. The keys share the stored
// object, so no data is moved. To copy between resources, use [Store.Get] and [Store.Put].
func (s *Store) Copy(ctx context.Context, f fencedstore.Fence, from, to string) error {
	return s.update(ctx, "copy", f, func(b *Batch) error { return b.Copy(from, to) })
}

// stage reads all of body and returns the register entry for the value. A value that is too large
// to store inline is uploaded as its own object.
func (b *Batch) stage(ctx context.Context, key string, body io.Reader, opts *PutOptions) (*register.Entry, error) {
	opts = cmp.Or(opts, new(PutOptions))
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
	inline, err := b.staging.Add(ctx, en, object.Value{Key: key, Body: body, SizeHint: opts.Size, InlineLimit: b.inlineLimit()})
	b.inlineRoom -= inline
	return en, err
}

// inlineRoom returns how many more bytes of values the resource may store inside its key index.
// Unless Options.MaxVersion is 2, the result is 0 once the index has outgrown the register.
func (s *Store) inlineRoom(ctx context.Context, resource string, st commit.State) (int64, error) {
	if st.Register.Manifest == nil {
		return inlineTotal - st.Register.InlineSize(), nil
	}
	if s.opts.MaxVersion >= register.VersionPaged {
		return 0, nil
	}
	room := int64(inlineTotal)
	err := s.registers.ViewOf(resource, st).Range(ctx, "", "", func(_ string, en *register.Entry) bool {
		room -= int64(len(en.Value))
		return true
	})
	if s3err.IsMissing(err) {
		// A page of the key index is gone, perhaps only because st is outdated. Leave that to the
		// commit, which rereads the register. Returning zero is safe: values just get their own
		// objects.
		return 0, nil
	}
	return room, err
}

// inlineLimit returns the size above which the batch's next value needs its own S3 object.
func (b *Batch) inlineLimit() int64 {
	room := b.inlineRoom
	if b.s.opts.MaxVersion >= register.VersionPaged {
		room = max(room, tinyValue)
	}
	return min(int64(b.s.opts.InlineLimit), room)
}
