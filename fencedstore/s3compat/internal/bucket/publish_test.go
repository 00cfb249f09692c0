package bucket_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
)

// directoryBucket mocks an S3 directory bucket, which only lists prefixes that end in a slash. Each
// key has one upload, whose ID is the key.
type directoryBucket struct {
	bucket.API

	keys []string
}

func (d directoryBucket) ListMultipartUploads(_ context.Context, in *s3.ListMultipartUploadsInput, _ ...func(*s3.Options)) (*s3.ListMultipartUploadsOutput, error) {
	if *in.Prefix != "" && !strings.HasSuffix(*in.Prefix, "/") {
		return nil, errors.New("a prefix must end in a slash")
	}
	out := &s3.ListMultipartUploadsOutput{Bucket: in.Bucket}
	for _, key := range d.keys {
		if strings.HasPrefix(key, *in.Prefix) {
			out.Uploads = append(out.Uploads, types.MultipartUpload{Key: &key, UploadId: &key})
		}
	}
	return out, nil
}

func TestDirectoryBucketListsTheUploadsOfOneKey(t *testing.T) {
	t.Parallel()
	api := directoryBucket{keys: []string{"index", "index.old", "charts/index", "charts/other"}}
	b := bucket.New(api, bucket.Config{Name: "fast--usw2-az1--x-s3"})
	for _, key := range api.keys {
		if ids, err := b.UploadsOf(t.Context(), key); err != nil || !slices.Equal(ids, []string{key}) {
			t.Errorf("%s: got %q, %v, want its one upload", key, ids, err)
		}
	}
}
