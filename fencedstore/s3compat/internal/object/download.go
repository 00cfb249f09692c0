package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

const (
	// maxVerifySize is the size of the largest value that checkETag downloads in full to verify a
	// range read.
	maxVerifySize = 64 << 20
	// maxVerified limits how many verified object versions a Store caches.
	maxVerified = 4096
)

// version identifies one version of an object's content.
type version struct{ key, etag string }

// Open returns a reader for n bytes of en's value, starting at offset. The range must lie within
// the value.
func (s *Store) Open(ctx context.Context, resource string, en *register.Entry, offset, n int64) (io.ReadCloser, error) {
	switch {
	case en.Inline():
		return io.NopCloser(bytes.NewReader(bytes.Clone(en.Value[offset : offset+n]))), nil
	case n == 0:
		return io.NopCloser(strings.NewReader("")), nil
	}
	body, err := s.openData(ctx, s.layout.Folder(resource)+en.Data, en, offset, n)
	return body, bucket.AsMissing(en.Data, err)
}

func (s *Store) openData(ctx context.Context, key string, en *register.Entry, offset, n int64) (io.ReadCloser, error) {
	span := bucket.Span{Offset: offset, Length: n, Size: en.Size}
	d, err := s.bucket.Open(ctx, key, span)
	if err != nil {
		return nil, err
	}
	sum := ""
	switch fence := d.Metadata[register.MetaFence]; {
	case fence != "" && fence != fmt.Sprint(register.DataFence(en.Data)):
		err = register.Corrupt("the data is not what was written")
	case span.Whole():
		sum = en.SHA256
	default:
		err = s.checkETag(ctx, version{key, d.ETag}, en)
	}
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return newVerifier(d, n, sum), nil
}

// checkETag returns an error if a range read hits an object that was overwritten with other data.
// It cannot check values that are too large or have no checksum.
func (s *Store) checkETag(ctx context.Context, got version, en *register.Entry) error {
	if got.etag == en.ETag || en.SHA256 == "" || en.Size > maxVerifySize {
		return nil
	}
	if _, ok := s.verified.Get(got); ok {
		return nil
	}
	// The ETag has changed, but copying or re-encrypting the bucket can cause that too. Read the
	// whole value, so that its checksum decides.
	whole, err := s.openData(ctx, got.key, en, 0, en.Size)
	if err != nil {
		return err
	}
	defer func() { _ = whole.Close() }()
	if _, err := io.Copy(io.Discard, whole); err != nil {
		return err
	}
	s.verified.Add(got, struct{}{}, 1)
	return nil
}
