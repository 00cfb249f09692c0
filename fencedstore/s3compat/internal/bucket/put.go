package bucket

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3err"
)

// Object holds the key and the headers for a write.
type Object struct {
	Key         string
	ContentType string
	Metadata    map[string]string
	// Only multipart uploads get these headers.
	ContentEncoding, ContentDisposition, CacheControl, StorageClass, Tagging string
}

// Put creates an object with one request, and returns its ETag.
//
// Use a new key for each retry. Otherwise an earlier try could arrive late, overwrite the object,
// and invalidate the returned ETag.
func (b *Bucket) Put(ctx context.Context, o Object, p Payload) (string, error) {
	etag, err := b.put(ctx, o, p, "")
	if b.Traits.NeedsCondition && Classify(err) == Lost {
		// The key is new and only ours, yet the object exists: a proxy must have sent our request
		// twice. The failed copy's response has no ETag, so let the caller retry under another key.
		err = &transientError{err}
	}
	return etag, err
}

// Overwrite creates or replaces an object. If the store needs a condition on every write, Overwrite
// first tries to create the object, and falls back to replacing it with If-Match. The caller must
// retry transient errors.
func (b *Bucket) Overwrite(ctx context.Context, o Object, body []byte) error {
	p := NewPayload(body)
	_, err := b.put(ctx, o, p, "")
	if !b.Traits.NeedsCondition || Classify(err) != Lost {
		return err
	}
	old, err := b.HeadOnce(ctx, o.Key)
	if err == nil {
		_, err = b.put(ctx, o, p, old.ETag)
	}
	if Classify(err) == Lost {
		err = &transientError{err}
	}
	return err
}

// put uploads p with one request. If the store needs a condition on every write, put sends If-Match
// with oldETag, or If-None-Match: * if oldETag is empty.
func (b *Bucket) put(ctx context.Context, o Object, p Payload, oldETag string) (etag string, err error) {
	in := b.newInput(o)
	if b.Traits.NeedsCondition {
		b.setCondition(in, oldETag)
	}
	err = b.withDigest(p, func(md5 *string, opts ...func(*s3.Options)) error {
		in.Body = bytes.NewReader(p.Bytes)
		in.ContentMD5 = md5
		out, err := send(ctx, b, b.api.PutObject, in, opts...)
		if err == nil {
			etag, err = StrongETag(aws.ToString(out.ETag))
		}
		return err
	})
	return etag, err
}

// PutIf sends one PUT with If-Match, or with If-None-Match: * if etag is empty, and returns the new
// ETag. [Classify] tells what an error means.
//
// lastErr is the error of the previous try, if any. If it is a timeout, this try gets more time.
func (b *Bucket) PutIf(ctx context.Context, o Object, body []byte, etag string, lastErr error) (string, error) {
	in := b.newPut(o, body)
	b.setCondition(in, etag)
	request := new(sendTracker)
	sent := time.Now()
	var out *s3.PutObjectOutput
	err := b.tryWithTimeout(ctx, int64(len(body)), lastErr, func(ctx context.Context) (err error) {
		out, err = send(ctx, b, b.api.PutObject, in, request.watch)
		return err
	})
	if err != nil {
		return "", request.wrap(err)
	}
	b.Clock.observe(sent, out.ResultMetadata)
	return StrongETag(aws.ToString(out.ETag))
}

// StreamIf sends a conditional PUT like PutIf, but reads the bytes from stream, so that the caller
// can stall the upload. body must hold the same bytes, for computing the length and the MD5.
func (b *Bucket) StreamIf(ctx context.Context, o Object, body []byte, stream io.Reader, etag string) error {
	in := b.newPut(o, body)
	in.Body = stream
	in.ContentLength = new(int64(len(body)))
	b.setCondition(in, etag)
	_, err := send(ctx, b, b.api.PutObject, in, func(o *s3.Options) {
		o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
		// Do not sign the payload: signing would read the whole stream before sending any of it.
		o.APIOptions = append(o.APIOptions, v4.SwapComputePayloadSHA256ForUnsignedPayloadMiddleware)
	})
	return err
}

// Delete removes an object. It succeeds even if the object does not exist.
func (b *Bucket) Delete(ctx context.Context, key string) error {
	_, err := sendWithRetry(ctx, b, b.api.DeleteObject, &s3.DeleteObjectInput{Bucket: &b.Name, Key: &key})
	if IsAbsent(err) {
		return nil
	}
	return err
}

// newInput returns a PUT with the headers that the options ask for, and no body.
func (b *Bucket) newInput(o Object) *s3.PutObjectInput {
	return &s3.PutObjectInput{
		Bucket: &b.Name, Key: &o.Key, ContentType: optional(o.ContentType), Metadata: o.Metadata, ACL: b.ACL,
		ServerSideEncryption: b.ServerSideEncryption,
		SSEKMSKeyId:          optional(b.SSEKMSKeyID),
		BucketKeyEnabled:     optional(b.BucketKeyEnabled),
	}
}

// newPut returns a PUT of o with body and its MD5.
func (b *Bucket) newPut(o Object, body []byte) *s3.PutObjectInput {
	in := b.newInput(o)
	in.Body = bytes.NewReader(body)
	in.ContentMD5 = b.contentMD5(body)
	return in
}

func (b *Bucket) setCondition(in *s3.PutObjectInput, etag string) {
	if etag == "" {
		in.IfNoneMatch = aws.String("*")
	} else {
		in.IfMatch = aws.String(b.quote(etag))
	}
}

// optional is nil for the zero value, so that the SDK sends no header.
func optional[T comparable](v T) *T {
	var zero T
	if v == zero {
		return nil
	}
	return &v
}

// StrongETag returns an ETag without its quotes, and refuses one that cannot be compared: weak
// or absent.
func StrongETag(etag string) (string, error) {
	bare := strings.Trim(etag, `"`)
	if bare == "" || strings.HasPrefix(bare, "W/") {
		return "", fmt.Errorf("%w: an object has no strong ETag", s3err.ErrConditionsUnsupported)
	}
	return bare, nil
}

// quote formats an ETag for a conditional header: in quotes, unless the store needs it bare.
func (b *Bucket) quote(etag string) string {
	if b.Traits.Unquoted {
		return etag
	}
	return `"` + etag + `"`
}
