package bucket

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/register"
	"github.com/fenced-go/fenced/internal/completion"
)

// Shown identifies the object that readers see under a key. It is zero if there is none.
type Shown struct {
	ETag  string
	Write string // the write ID in the metadata; empty unless Publish wrote the object
}

// Published returns the identity of the object that readers see under key. Unlike Head, it accepts
// a weak ETag and a missing length, because a proxy that decompresses the object causes both.
func (b *Bucket) Published(ctx context.Context, key string) (Shown, error) {
	var out *s3.HeadObjectOutput
	err := b.RetryWithTimeout(ctx, 0, func(ctx context.Context) (err error) {
		out, err = send(ctx, b, b.api.HeadObject, &s3.HeadObjectInput{Bucket: &b.Name, Key: &key})
		if IsAbsentHead(err) {
			out = nil
			err = nil
		}
		return err
	})
	if err != nil || out == nil {
		return Shown{}, err
	}
	etag, err := StrongETag(strings.TrimPrefix(aws.ToString(out.ETag), "W/"))
	return Shown{ETag: etag, Write: out.Metadata[register.MetaPublish]}, err
}

// Complete sends one request to complete the upload that r describes. A nil error does not prove
// that the object is visible. Some stores report success for an upload that they are still
// assembling, and even for an upload that no longer exists.
func (b *Bucket) Complete(ctx context.Context, key string, r *register.Record) error {
	in := b.newCompletion(Upload{key, r.Upload}, r.Parts)
	switch {
	case !r.Conditional:
	case r.Over == "":
		in.IfNoneMatch = aws.String("*")
	default:
		in.IfMatch = aws.String(b.quote(r.Over))
	}
	ctx, cancel := context.WithTimeout(ctx, b.CompletionTimeout(r.Size))
	defer cancel()
	_, err := send(ctx, b, b.api.CompleteMultipartUpload, in)
	if isRefusalIn5xx(err) {
		return &transientError{err}
	}
	return err
}

// refusalCodes are the error codes with which a store refuses CompleteMultipartUpload: out of
// space, no permission, or an invalid size.
var refusalCodes = map[string]bool{
	"AccessDenied":        true,
	"EntityTooLarge":      true,
	"EntityTooSmall":      true,
	"InsufficientStorage": true,
	"QuotaExceeded":       true,
	"XMinioStorageFull":   true,
}

// isRefusalIn5xx reports whether CompleteMultipartUpload certainly had no effect, despite a 5xx
// status. There are two cases:
//   - The store itself, not a proxy, answered 507 (out of space).
//   - The store answered 200 with a refusal in the body, and checkBody changed the status to 500.
func isRefusalIn5xx(err error) bool {
	status, code := Status(err)
	return hasStoreError(err) && (status == http.StatusInsufficientStorage || refusalCodes[code])
}

// CompletionTimeout returns the timeout of a CompleteMultipartUpload request for an object of the
// given size.
func (b *Bucket) CompletionTimeout(size int64) time.Duration {
	return b.timeoutFor(min(size, maxJoinSize))
}

// RefusesUpload reports whether answer is a permanent refusal to complete an upload. NoSuchUpload
// does not count, because an earlier request may have completed the upload.
func RefusesUpload(answer error) bool {
	_, code := Status(answer)
	return answer != nil && !Retryable(answer) && code != "NoSuchUpload"
}

// UploadsOf returns the IDs of the open uploads of exactly one key.
func (b *Bucket) UploadsOf(ctx context.Context, key string) (ids []string, err error) {
	prefix := key
	if b.IsDirectory() { // a directory bucket accepts only prefixes that end in a slash
		prefix = key[:strings.LastIndex(key, "/")+1]
	}
	uploads, err := b.ListUploads(ctx, prefix)
	for _, u := range uploads {
		if u.Key == key {
			ids = append(ids, u.ID)
		}
	}
	return ids, err
}

// isUnlisted reports whether listing the key's uploads proves that u is no longer open.
func (b *Bucket) isUnlisted(ctx context.Context, u Upload) bool {
	ids, err := b.UploadsOf(ctx, u.Key)
	if err != nil || slices.Contains(ids, u.ID) {
		return false
	}
	if len(ids) == 0 {
		return true
	}
	// u's ID is not listed, but that proves nothing unless IDs are stable. Cloudflare R2 reportedly
	// gives an upload a new ID in each listing. List again, to check that the IDs stay the same.
	again, err := b.UploadsOf(ctx, u.Key)
	slices.Sort(ids)
	slices.Sort(again)
	return err == nil && slices.Equal(ids, again)
}

// ResolveAnswer interprets the result of CompleteMultipartUpload for u, so that the caller can
// decide whether to retry, wait or abort. It may list the key's uploads to see whether u is still
// open. Set replaced if another program has changed the object at u.Key.
func (b *Bucket) ResolveAnswer(ctx context.Context, u Upload, answer error, replaced bool) completion.Answer {
	_, code := Status(answer)
	switch {
	case answer == nil, code == "NoSuchUpload":
		return completion.Ended
	case Classify(answer) == Lost, code == "InvalidPart":
		return completion.Invalid
	case code == "ConditionalRequestConflict", replaced && conflictCodes[code]: // after a conflict, AWS requires a new upload
		return completion.Invalid
	case b.isUnlisted(ctx, u): // Ceph answers 500 for an upload that is gone
		return completion.Ended
	case !Retryable(answer):
		return completion.Denied
	case code == "InternalError", IsTransient(answer):
		return completion.Broken
	}
	return completion.Busy
}
