package s3compat

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/commit"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Info describes the value stored under one key.
type Info struct {
	// Key identifies the value within its resource.
	Key string
	// Size is the value's length in bytes.
	Size int64
	// SHA256 is the value's checksum, in hexadecimal. It is empty for a presigned upload whose
	// checksum was not given, and may be empty for a value that [Store.Repair] has found.
	SHA256 string
	// ContentType and Metadata are those of [PutOptions].
	ContentType string
	Metadata    map[string]string
	// FenceID is the ID of the fence that wrote the value.
	FenceID int64
	// Modified is when the value was written, by the store's clock, to within a minute.
	Modified time.Time
}

// Object is a value that is being read. It belongs to one goroutine, which
// closes Body.
type Object struct {
	Info
	// Body is the value, or the range that was asked for. It can be read until the context of Get
	// ends.
	//
	// A whole value is verified by its length and checksum. A range is normally verified only by
	// its position and length; see "Checksums" in the package documentation. On a mismatch, Read
	// returns an [ErrCorrupt] in place of the last bytes, so that even [io.ReadFull] sees the
	// error.
	//
	// If the connection breaks, or stalls for Options.AttemptTimeout, the download resumes where it
	// stopped. If resuming keeps failing, Read returns an [io.ErrUnexpectedEOF] or the transport's
	// error. Neither implies that the stored data is damaged.
	Body io.ReadCloser
}

// GetOptions choose a part of a value. A nil *GetOptions and the zero value
// mean all of it.
type GetOptions struct {
	// Offset is the position of the first byte. If it equals the value's size, the range is empty.
	// A greater Offset is an [ErrRange].
	Offset int64
	// Length is the maximum number of bytes to read. Zero means up to the end of the value.
	Length int64
}

// Get reads a key of a resource, or returns [fencedstore.ErrNotFound]. It does not find a key of
// [Store.Publish]: read that object with your S3 client.
//
// Anybody can call Get, because it takes no fence. Even a holder needs none: once it has claimed,
// older holders cannot change the value.
//
// A small value takes one request, a larger one two. If the resource has more than a few hundred
// keys, Get also downloads a few pages of the key index, unless they are cached.
func (s *Store) Get(ctx context.Context, resource, key string, opts *GetOptions) (*Object, error) {
	opts = cmp.Or(opts, new(GetOptions))
	if opts.Offset < 0 || opts.Length < 0 {
		return nil, pkg.Invalid("GetOptions", "must not have a negative Offset or Length")
	}
	var o *Object
	where := s.layout.Key(resource)
	err := s.find(ctx, resource, key, func(key string, en *register.Entry) (err error) {
		where = s.layout.Folder(resource) + en.Data
		o, err = s.open(ctx, resource, key, en, opts)
		return err
	})
	return o, s.wrapError("get", where, fencedstore.Fence{}, err)
}

// find calls fn with the entry of key, or returns ErrNotFound. If fn fails on a missing object,
// find may call it again with a newer entry.
func (s *Store) find(ctx context.Context, resource, key string, fn func(key string, en *register.Entry) error) error {
	if err := validateKey(key); err != nil {
		return err
	}
	key = strings.Clone(key) // fn may keep the key in its result
	return s.view(ctx, resource, func(st commit.State) error {
		en, err := s.registers.ViewOf(resource, st).Get(ctx, key)
		switch {
		case err != nil:
			return err
		case en == nil:
			return &notFoundError{resource: resource, key: key}
		}
		return fn(key, en)
	})
}

// view validates its arguments and calls fn with the current register. If fn fails because data is
// missing from the bucket, view may retry; see [commit.Registers.View].
func (s *Store) view(ctx context.Context, resource string, fn func(commit.State) error) error {
	if err := fencedstore.ValidateResource(resource); err != nil {
		return err
	}
	if err := pkg.CheckContext(ctx); err != nil {
		return err
	}
	return s.registers.View(ctx, resource, fn)
}

func (s *Store) open(ctx context.Context, resource, key string, en *register.Entry, opts *GetOptions) (*Object, error) {
	if opts.Offset > en.Size {
		return nil, fmt.Errorf("%w: it begins at %d, the value has %d bytes", ErrRange, opts.Offset, en.Size)
	}
	n := en.Size - opts.Offset
	if opts.Length > 0 {
		n = min(n, opts.Length)
	}
	body, err := s.objects.Open(ctx, resource, en, opts.Offset, n)
	if err != nil {
		return nil, err
	}
	return &Object{Info: infoOf(key, en), Body: body}, nil
}

func infoOf(key string, en *register.Entry) Info {
	return Info{
		Key: key, Size: en.Size, SHA256: en.SHA256, ContentType: en.Type,
		Metadata: maps.Clone(en.Metadata), FenceID: en.Fence, Modified: en.Modified(),
	}
}

// Head is like [Store.Get], but only describes the value, which normally takes one request. It
// returns [fencedstore.ErrNotFound] if the key does not exist.
func (s *Store) Head(ctx context.Context, resource, key string) (Info, error) {
	var info Info
	err := s.find(ctx, resource, key, func(key string, en *register.Entry) error {
		info = infoOf(key, en)
		return nil
	})
	return info, s.wrapError("head", s.layout.Key(resource), fencedstore.Fence{}, err)
}

// List describes the keys of a resource that begin with prefix, sorted, as of one moment. It
// downloads only the part of the key index that covers prefix.
func (s *Store) List(ctx context.Context, resource, prefix string) ([]Info, error) {
	var list []Info
	err := s.view(ctx, resource, func(st commit.State) error {
		list = nil
		return s.registers.ViewOf(resource, st).Range(ctx, prefix, "", func(key string, en *register.Entry) bool {
			list = append(list, infoOf(key, en))
			return true
		})
	})
	if err != nil {
		return nil, s.wrapError("list", s.layout.Key(resource), fencedstore.Fence{}, err)
	}
	return list, nil
}
