package bucket

import (
	"cmp"
	"context"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// Info is what a store tells about an object.
type Info struct {
	ETag     string // without quotes; see StrongETag
	Metadata map[string]string
	// Versioned says that the object has a version ID. Only Get sets it.
	Versioned bool
	// Size and Modified are set only by Head.
	Size     int64
	Modified time.Time
}

func infoOf(out *s3.GetObjectOutput) Info {
	version := aws.ToString(out.VersionId)
	return Info{ETag: unquote(out.ETag), Metadata: out.Metadata, Versioned: version != "" && version != "null"}
}

func unquote(etag *string) string { return strings.Trim(aws.ToString(etag), `"`) }

// Get reads an object with one request. It stops one byte beyond limit.
func (b *Bucket) Get(ctx context.Context, key string, limit int64) ([]byte, Info, error) {
	sent := time.Now()
	out, err := send(ctx, b, b.api.GetObject, &s3.GetObjectInput{Bucket: &b.Name, Key: &key})
	if err != nil {
		return nil, Info{}, err
	}
	defer func() { _ = out.Body.Close() }()
	b.Clock.observe(sent, out.ResultMetadata)
	body, err := io.ReadAll(io.LimitReader(out.Body, limit+1))
	return body, infoOf(out), err
}

// Download is an object that is being read.
type Download struct {
	Info
	ContentRange string
	Body         io.ReadCloser
}

// Open requests an object, or a byteRange such as "bytes=0-9". The answer has to begin in time;
// its body may then be read for as long as ctx lasts.
func (b *Bucket) Open(ctx context.Context, key, byteRange string) (d *Download, err error) {
	in := &s3.GetObjectInput{Bucket: &b.Name, Key: &key, Range: optional(byteRange)}
	err = b.RetryWithTimeout(ctx, 0, func(within context.Context) error {
		lasting, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(within, cancel)
		out, err := send(lasting, b, b.api.GetObject, in)
		if err == nil && !stop() {
			err = errors.Join(within.Err(), out.Body.Close())
		}
		if err != nil {
			cancel()
			return err
		}
		d = &Download{Info: infoOf(out), ContentRange: aws.ToString(out.ContentRange), Body: &lastingBody{out.Body, cancel}}
		return nil
	})
	return d, err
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

// Head describes an object. For an absent one, see [IsAbsentHead].
func (b *Bucket) Head(ctx context.Context, key string) (info Info, err error) {
	var absent error
	err = b.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		if info, err = b.HeadOnce(ctx, key); IsAbsentHead(err) {
			absent, err = err, nil
		}
		return err
	})
	return info, cmp.Or(err, absent)
}

// HeadOnce is Head with one request.
func (b *Bucket) HeadOnce(ctx context.Context, key string) (Info, error) {
	out, err := send(ctx, b, b.api.HeadObject, &s3.HeadObjectInput{Bucket: &b.Name, Key: &key})
	if err != nil {
		return Info{}, err
	}
	etag, err := StrongETag(aws.ToString(out.ETag))
	if out.ContentLength == nil {
		err = errors.Join(err, errors.New("s3compat: an object has no length"))
	}
	return Info{ETag: etag, Metadata: out.Metadata, Size: aws.ToInt64(out.ContentLength), Modified: aws.ToTime(out.LastModified)}, err
}
