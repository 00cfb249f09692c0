package s3compat

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

const (
	// maxVerifySize is the size of the largest value that is read whole for the sake of a range.
	maxVerifySize = 64 << 20
	// maxVerified bounds how many such values a Store remembers.
	maxVerified = 4096
)

// objectVersion names the bytes of an object.
type objectVersion struct{ key, etag string }

// openData opens n bytes of the data of an entry, from offset on.
func (s *Store) openData(ctx context.Context, key string, en *register.Entry, offset, n int64) (io.ReadCloser, error) {
	in := &s3.GetObjectInput{Bucket: &s.bucket, Key: &key}
	if n < en.Size {
		in.Range = aws.String(fmt.Sprintf("bytes=%d-%d", offset, offset+n-1))
	}
	out, err := s.download(ctx, in)
	if err != nil {
		return nil, err
	}
	sum := ""
	switch fence, ranged := out.Metadata[metaFence], aws.ToString(out.ContentRange); {
	case fence != "" && fence != fmt.Sprint(register.DataFence(en.Data)):
		err = corrupt("the data is not what was written")
	case in.Range == nil:
		sum = en.SHA256
	case ranged != fmt.Sprintf("bytes %d-%d/%d", offset, offset+n-1, en.Size):
		err = corrupt(fmt.Sprintf("another range of the data came back: %q", ranged))
	default:
		err = s.checkETag(ctx, objectVersion{key, strings.Trim(aws.ToString(out.ETag), `"`)}, en)
	}
	if err != nil {
		return nil, errors.Join(err, out.Body.Close())
	}
	return newVerifier(out.Body, n, sum), nil
}

// checkETag accepts the ETag that came with a range. It differs from the entry's if the bucket
// was copied or re-encrypted, or if the object was overwritten. The checksum of the whole value
// tells which, once.
func (s *Store) checkETag(ctx context.Context, got objectVersion, en *register.Entry) error {
	if got.etag == en.ETag || en.SHA256 == "" || en.Size > maxVerifySize {
		return nil
	}
	if _, ok := s.verified.Get(got); ok {
		return nil
	}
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

// getObject reads an object with one request. It stops one byte beyond limit.
func (s *Store) getObject(ctx context.Context, key string, limit int64) ([]byte, *s3.GetObjectOutput, error) {
	sent := time.Now()
	out, err := s.api.GetObject(ctx, &s3.GetObjectInput{Bucket: &s.bucket, Key: &key}, s.tune, noRetries)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = out.Body.Close() }()
	s.clock.hear(sent, out.ResultMetadata)
	body, err := io.ReadAll(io.LimitReader(out.Body, limit+1))
	return body, out, err
}

// download requests data. The answer has to begin in time; its body may then be read for
// as long as ctx lasts.
func (s *Store) download(ctx context.Context, in *s3.GetObjectInput) (out *s3.GetObjectOutput, err error) {
	err = s.repeat(ctx, 0, func(within context.Context) error {
		lasting, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(within, cancel)
		out, err = s.api.GetObject(lasting, in, s.tune, noRetries)
		if err == nil && !stop() {
			err = errors.Join(within.Err(), out.Body.Close())
		}
		if err != nil {
			cancel()
			return err
		}
		out.Body = &lastingBody{out.Body, cancel}
		return nil
	})
	return out, err
}

// lastingBody is a body whose request ends when it is closed.
type lastingBody struct {
	io.ReadCloser

	cancel context.CancelFunc
}

// Close implements [io.Closer].
func (b *lastingBody) Close() error {
	defer b.cancel()
	return b.ReadCloser.Close()
}
