package s3compat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// maxParts is how many parts S3 allows.
const maxParts = 10_000

// single uploads data in one request, and returns the names that it has tried.
// The last one has the data, with that ETag.
//
// Each name is used for one request. A request whose reply was lost may arrive after its
// repetition, and some stores give equal bytes another ETag each time: under the same
// name, readers would then find another ETag than the register has.
func (s *Store) single(ctx context.Context, f fencedstore.Fence, seq int64, data *bytes.Buffer, contentType string) (names []string, etag string, err error) {
	err = s.transfer(ctx, data, func(ctx context.Context, body []byte) (err error) {
		name := register.DataName(f.ID, seq)
		names = append(names, name)
		etag, err = s.newUpload(f, name, contentType).single(ctx, body)
		return err
	})
	if err == nil {
		s.discard(ctx, f.Resource, names[:len(names)-1])
	}
	return names, etag, err
}

// upload is one object on its way.
type upload struct {
	s           *Store
	key         string
	contentType string
	meta        map[string]string
	id          *string
}

func (s *Store) newUpload(f fencedstore.Fence, name, contentType string) *upload {
	return &upload{s: s, key: s.folder(f.Resource) + name, contentType: contentType, meta: fenceMetadata(f)}
}

// single sends the data once.
func (u *upload) single(ctx context.Context, body []byte) (string, error) {
	in := u.s.newPut(u.key, u.meta, body)
	in.ContentType = optional(u.contentType)
	out, err := u.s.api.PutObject(ctx, in, u.s.tune, noRetries)
	if err != nil {
		return "", err
	}
	return strong(out.ETag)
}

func (u *upload) create(ctx context.Context) error {
	o := u.s.newObject(u.key, u.meta)
	return u.s.repeat(ctx, 0, func(ctx context.Context) error {
		out, err := u.s.api.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{
			Bucket: o.Bucket, Key: o.Key, ContentType: optional(u.contentType), Metadata: o.Metadata, ACL: o.ACL,
			ServerSideEncryption: o.ServerSideEncryption, SSEKMSKeyId: o.SSEKMSKeyId, BucketKeyEnabled: o.BucketKeyEnabled,
		}, u.s.tune, noRetries)
		if err == nil {
			u.id = out.UploadId
		}
		return err
	})
}

// parts sends what buf holds and then the rest of src, one part at a time, and
// completes the upload.
func (u *upload) parts(ctx context.Context, buf *bytes.Buffer, src *source, size int64) (string, error) {
	var sent []types.CompletedPart
	for buf.Len() > 0 {
		if len(sent) == maxParts {
			return "", fmt.Errorf("%w: more than %d parts of %d bytes; say PutOptions.Size or raise Options.PartSize", ErrTooLarge, maxParts, size)
		}
		part := types.CompletedPart{PartNumber: aws.Int32(int32(len(sent) + 1))} //nolint:gosec // at most maxParts
		if err := src.hashWhile(buf.Bytes(), func() error { return u.part(ctx, &part, buf) }); err != nil {
			return "", err
		}
		sent = append(sent, part)
		if err := src.fill(buf, size); err != nil {
			return "", err
		}
	}
	return u.complete(ctx, sent, src.size)
}

// part sends one part. A copy that arrives late with another ETag makes the upload fail,
// or finds it ended.
func (u *upload) part(ctx context.Context, part *types.CompletedPart, data *bytes.Buffer) error {
	return u.s.transfer(ctx, data, func(ctx context.Context, body []byte) error {
		out, err := u.s.api.UploadPart(ctx, &s3.UploadPartInput{
			Bucket: &u.s.bucket, Key: &u.key, UploadId: u.id, PartNumber: part.PartNumber,
			Body: bytes.NewReader(body), ContentMD5: u.s.contentMD5(body),
		}, u.s.tune, noRetries)
		if err == nil {
			part.ETag = out.ETag
		}
		return err
	})
}

// complete ends the upload. If its reply is lost, a repetition says that there is no such
// upload, so that complete looks at the object itself. It also does so until a reply was
// once seen to have the ETag that readers will see, which some stores get wrong; from
// then on a reply is enough.
func (u *upload) complete(ctx context.Context, sent []types.CompletedPart, size int64) (string, error) {
	told := ""
	err := u.s.repeat(ctx, min(size, maxJoin), func(ctx context.Context) error {
		out, err := u.s.api.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
			Bucket: &u.s.bucket, Key: &u.key, UploadId: u.id, MultipartUpload: &types.CompletedMultipartUpload{Parts: sent},
		}, u.s.tune, noRetries)
		if err == nil {
			told, _ = strong(out.ETag)
		}
		return err
	})
	if told != "" && u.s.toldETags.Load() {
		return told, nil
	}
	head, headErr := u.s.head(ctx, u.key)
	switch {
	case headErr == nil && head.size == size:
		if told == head.etag {
			u.s.toldETags.Store(true)
		}
		return head.etag, nil
	case headErr == nil:
		return "", errors.Join(corrupt(fmt.Sprintf("%d bytes were uploaded, %d are there", size, head.size)), err)
	}
	return "", errors.Join(err, headErr)
}

// abortUpload frees the parts of an upload.
func (s *Store) abortUpload(ctx context.Context, key, id *string) error {
	err := s.repeat(ctx, 0, func(ctx context.Context) error {
		_, err := s.api.AbortMultipartUpload(ctx, &s3.AbortMultipartUploadInput{Bucket: &s.bucket, Key: key, UploadId: id}, s.tune, noRetries)
		return err
	})
	if isAbsent(err) {
		return nil
	}
	return err
}

// headed is what is known of a data object.
type headed struct {
	size     int64
	etag     string
	modified time.Time
}

func (s *Store) head(ctx context.Context, key string) (headed, error) {
	var out *s3.HeadObjectOutput
	var absent error
	err := s.repeat(ctx, 0, func(ctx context.Context) (err error) {
		out, err = s.api.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &s.bucket, Key: &key}, s.tune, noRetries)
		if isAbsentHead(err) {
			absent, err = err, nil
		}
		return err
	})
	if err = cmp.Or(err, absent); err != nil {
		return headed{}, err
	}
	etag, err := strong(out.ETag)
	if out.ContentLength == nil {
		err = errors.Join(err, errors.New("s3compat: an object has no length"))
	}
	return headed{size: aws.ToInt64(out.ContentLength), etag: etag, modified: aws.ToTime(out.LastModified)}, err
}

func (s *Store) deleteObject(ctx context.Context, key string) error {
	err := s.repeat(ctx, 0, func(ctx context.Context) error {
		_, err := s.api.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &s.bucket, Key: &key}, s.tune, noRetries)
		return err
	})
	if isAbsent(err) {
		return nil
	}
	return err
}
