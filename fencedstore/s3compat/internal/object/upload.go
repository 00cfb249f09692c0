package object

import (
	"bytes"
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Describe returns the object under which f stores name.
func (s *Store) Describe(f fencedstore.Fence, name, contentType string) bucket.Object {
	return bucket.Object{Key: s.layout.Folder(f.Resource) + name, ContentType: contentType, Metadata: register.Metadata(f.ID)}
}

// Put uploads a page, or a copy of an inline value. Readers do not know these by their ETags, so
// a retry may use the same name.
func (s *Store) Put(ctx context.Context, o bucket.Object, body []byte) error {
	return s.bucket.RetryWithTimeout(ctx, int64(len(body)), func(ctx context.Context) error {
		_, err := s.bucket.Put(ctx, o, body)
		return err
	})
}

// putValue uploads data in one request, and returns the names that it has tried.
// The last one has the data, with that ETag.
//
// Each name is used for one request. A request whose reply was lost may arrive after its
// repetition, and some stores give equal bytes another ETag each time: under the same
// name, readers would then find another ETag than the register has.
func (s *Store) putValue(ctx context.Context, f fencedstore.Fence, seq int64, data *bytes.Buffer, contentType string) (names []string, etag string, err error) {
	err = s.retryUpload(ctx, data, func(ctx context.Context, body []byte) (err error) {
		name := register.DataName(f.ID, seq)
		names = append(names, name)
		etag, err = s.bucket.Put(ctx, s.Describe(f, name, contentType), body)
		return err
	})
	if err == nil {
		s.Discard(ctx, f.Resource, names[:len(names)-1])
	}
	return names, etag, err
}

// putParts sends what buf holds and then the rest of src, one part at a time, and completes the
// upload.
func (s *Store) putParts(ctx context.Context, u bucket.Upload, buf *bytes.Buffer, src *source, size int64) (string, error) {
	var etags []string
	for buf.Len() > 0 {
		if len(etags) == bucket.MaxParts {
			return "", fmt.Errorf("%w: more than %d parts of %d bytes; say PutOptions.Size or raise Options.PartSize", register.ErrTooLarge, bucket.MaxParts, size)
		}
		var etag string
		err := src.hashWhile(buf.Bytes(), func() error {
			return s.retryUpload(ctx, buf, func(ctx context.Context, body []byte) (err error) {
				etag, err = s.bucket.PutPart(ctx, u, len(etags), body)
				return err
			})
		})
		if err != nil {
			return "", err
		}
		etags = append(etags, etag)
		if err := src.fill(buf, size); err != nil {
			return "", err
		}
	}
	return s.bucket.CompleteUpload(ctx, u, etags, src.size)
}

// retryUpload retries a request that sends data. It empties data.
func (s *Store) retryUpload(ctx context.Context, data *bytes.Buffer, try func(ctx context.Context, body []byte) error) error {
	body, tries := data.Bytes(), 0
	err := s.bucket.RetryWithTimeout(ctx, int64(len(body)), func(ctx context.Context) error {
		tries++
		return try(ctx, body)
	})
	if err == nil && tries == 1 {
		data.Reset()
	} else {
		*data = bytes.Buffer{} // the transport may still read what it could not send
	}
	return err
}
