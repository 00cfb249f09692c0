package bucket

import (
	"context"
	"slices"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
)

// Shown identifies the ordinary object under a key. It is zero if there is none.
type Shown struct {
	ETag  string
	Write string // of its register.Record, if it had one
}

// Published tells which object readers find under key.
func (b *Bucket) Published(ctx context.Context, key string) (Shown, error) {
	info, err := b.Head(ctx, key)
	if IsAbsentHead(err) {
		return Shown{}, nil
	}
	return Shown{ETag: info.ETag, Write: info.Metadata[register.MetaPublish]}, err
}

// Complete completes the upload of a record with one request. A success proves nothing: stores
// also report one for an upload that is still being joined, or is gone.
func (b *Bucket) Complete(ctx context.Context, key string, r *register.Record) error {
	in := b.newCompletion(Upload{key, r.Upload}, r.Parts)
	switch {
	case !r.Conditional:
	case r.Over == "":
		in.IfNoneMatch = aws.String("*")
	default:
		in.IfMatch = aws.String(b.quote(r.Over))
	}
	ctx, cancel := context.WithTimeout(ctx, b.JoinTime(r.Size))
	defer cancel()
	_, err := send(ctx, b, b.api.CompleteMultipartUpload, in)
	return err
}

// JoinTime is how long the store is given to join parts of size bytes in all.
func (b *Bucket) JoinTime(size int64) time.Duration { return b.timeFor(min(size, maxJoin)) }

// RefusesUpload reports whether the store will not complete an upload that may still be open.
func RefusesUpload(answer error) bool {
	_, code := Status(answer)
	return answer != nil && !Retryable(answer) && code != "NoSuchUpload"
}

// UploadsOf returns the IDs of the open uploads of exactly one key.
func (b *Bucket) UploadsOf(ctx context.Context, key string) (ids []string, err error) {
	uploads, err := b.ListUploads(ctx, key)
	for _, u := range uploads {
		if u.Key == key {
			ids = append(ids, u.ID)
		}
	}
	return ids, err
}

// IsUnlisted reports whether a listing shows that an upload is not open.
func (b *Bucket) IsUnlisted(ctx context.Context, u Upload) bool {
	ids, err := b.UploadsOf(ctx, u.Key)
	return err == nil && !slices.Contains(ids, u.ID)
}
