package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// MaxParts is how many parts S3 allows.
const MaxParts = 10_000

// Upload names a multipart upload.
type Upload struct{ Key, ID string }

// CreateUpload begins a multipart upload.
func (b *Bucket) CreateUpload(ctx context.Context, o Object) (u Upload, err error) {
	err = b.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		u, err = b.CreateUploadOnce(ctx, o)
		return err
	})
	return u, err
}

// CreateUploadOnce begins a multipart upload, without retries.
func (b *Bucket) CreateUploadOnce(ctx context.Context, o Object) (Upload, error) {
	in := b.newInput(o)
	out, err := send(ctx, b, b.api.CreateMultipartUpload, &s3.CreateMultipartUploadInput{
		Bucket: in.Bucket, Key: in.Key, ContentType: in.ContentType, Metadata: in.Metadata, ACL: in.ACL,
		ServerSideEncryption: in.ServerSideEncryption, SSEKMSKeyId: in.SSEKMSKeyId, BucketKeyEnabled: in.BucketKeyEnabled,
		ContentEncoding: optional(o.ContentEncoding), ContentDisposition: optional(o.ContentDisposition), CacheControl: optional(o.CacheControl),
		StorageClass: types.StorageClass(o.StorageClass), Tagging: optional(o.Tagging),
	})
	if err != nil {
		return Upload{}, err
	}
	if aws.ToString(out.UploadId) == "" {
		return Upload{}, errors.New("s3compat: the store has begun an upload without an ID")
	}
	return Upload{o.Key, aws.ToString(out.UploadId)}, nil
}

// PutPart uploads one part in one request, and returns its ETag. index starts at 0.
//
// It is safe to retry. If an earlier try arrives late and changes the part's ETag,
// CompleteMultipartUpload fails, but no data is corrupted.
func (b *Bucket) PutPart(ctx context.Context, u Upload, index int, p Payload) (etag string, err error) {
	err = b.withDigest(p, func(md5 *string, opts ...func(*s3.Options)) error {
		out, err := send(ctx, b, b.api.UploadPart, &s3.UploadPartInput{
			Bucket: &b.Name, Key: &u.Key, UploadId: &u.ID, PartNumber: partNumber(index),
			Body: bytes.NewReader(p.Bytes), ContentMD5: md5,
		}, opts...)
		if err == nil {
			etag = aws.ToString(out.ETag)
		}
		return err
	})
	return etag, err
}

func partNumber(index int) *int32 {
	return new(int32(index + 1)) //nolint:gosec // at most MaxParts
}

// CompleteUpload completes an upload, and returns the object's ETag. size is the object's expected
// length.
func (b *Bucket) CompleteUpload(ctx context.Context, u Upload, partETags []string, size int64) (string, error) {
	in := b.newCompletion(u, partETags)
	if b.Traits.NeedsCondition {
		in.IfNoneMatch = aws.String("*")
	}
	replyETag := ""
	err := b.Retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, b.CompletionTimeout(size))
		defer cancel()
		out, err := send(ctx, b, b.api.CompleteMultipartUpload, in)
		if err == nil {
			replyETag, _ = StrongETag(aws.ToString(out.ETag))
		}
		return err
	})
	// Some stores reply with a wrong ETag, so trust replies only once a HEAD has confirmed one.
	if replyETag != "" && b.trustCompletionETag.Load() {
		return replyETag, nil
	}
	// Look for the object even after an error. If the first try succeeded but its reply was lost,
	// the retry has failed with NoSuchUpload.
	head, headErr := b.Head(ctx, u.Key)
	switch {
	case headErr != nil:
		return "", errors.Join(err, headErr)
	case head.Size != size:
		return "", errors.Join(register.Corrupt(fmt.Sprintf("%d bytes were uploaded, %d are there", size, head.Size)), err)
	case replyETag == head.ETag:
		b.trustCompletionETag.Store(true)
	}
	return head.ETag, nil
}

func (b *Bucket) newCompletion(u Upload, partETags []string) *s3.CompleteMultipartUploadInput {
	in := &s3.CompleteMultipartUploadInput{Bucket: &b.Name, Key: &u.Key, UploadId: &u.ID, MultipartUpload: new(types.CompletedMultipartUpload)}
	for i, etag := range partETags {
		in.MultipartUpload.Parts = append(in.MultipartUpload.Parts, types.CompletedPart{PartNumber: partNumber(i), ETag: optional(etag)})
	}
	return in
}

// AbortUpload aborts an upload and frees its parts. It succeeds even if the upload has already
// ended.
func (b *Bucket) AbortUpload(ctx context.Context, u Upload) error {
	_, err := b.AbortIfOpen(ctx, u)
	return err
}

// AbortIfOpen aborts an upload, and reports whether the store found it. An upload that was not
// found may still produce an object: the S3 gateway versitygw hides an upload while assembling its
// parts.
func (b *Bucket) AbortIfOpen(ctx context.Context, u Upload) (found bool, err error) {
	_, err = sendWithRetry(ctx, b, b.api.AbortMultipartUpload, &s3.AbortMultipartUploadInput{Bucket: &b.Name, Key: &u.Key, UploadId: &u.ID})
	if IsAbsent(err) {
		return false, nil
	}
	return err == nil, err
}
