package release_test

import (
	"context"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

// refusedClient has the store refuse each completion of the key "index".
type refusedClient struct {
	*s3.Client

	beforeAbort func()
}

// CompleteMultipartUpload implements [s3compat.API].
func (c refusedClient) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	if *in.Key == "index" {
		missing := types.CompletedPart{PartNumber: new(int32(2)), ETag: new(`"missing"`)}
		in.MultipartUpload = &types.CompletedMultipartUpload{Parts: []types.CompletedPart{missing}}
	}
	return c.Client.CompleteMultipartUpload(ctx, in, opts...)
}

// AbortMultipartUpload implements [s3compat.API].
func (c refusedClient) AbortMultipartUpload(ctx context.Context, in *s3.AbortMultipartUploadInput, opts ...func(*s3.Options)) (*s3.AbortMultipartUploadOutput, error) {
	if *in.Key == "index" {
		c.beforeAbort()
	}
	return c.Client.AbortMultipartUpload(ctx, in, opts...)
}

// checkWithdrawnPublish lets a release that ignores the field withdrawn take over just before
// today's writer aborts. The release completes the upload, so the writer must not report a refusal.
func checkWithdrawnPublish(t *testing.T, w writer) {
	t.Helper()
	server := testenv.NewS3(t)
	client := newS3Client(server)
	f := fencedstore.Fence{Resource: "index", ID: 1, Holder: fencedstore.NewHolder()}
	successor := fencedstore.Fence{Resource: f.Resource, ID: 2, Holder: fencedstore.NewHolder()}

	var results map[string]string
	takeOver := func() {
		if _, record := readRecord(t, client, server.Bucket, "index"); record["withdrawn"] != true {
			t.Errorf("got the record %v, want a withdrawn one", record)
		}
		results = w.useS3(t, server, successor)
	}
	store, err := s3compat.Open(t.Context(), refusedClient{client, takeOver}, server.Bucket, nil)
	check(t, err)
	check(t, store.Claim(t.Context(), f))

	err = store.Publish(t.Context(), f, "index", strings.NewReader("committed"), nil)
	wantError(t, "the withdrawn write", err, fencedstore.ErrUnknownOutcome)
	for _, call := range []string{"list", "claim", "put"} {
		if results[call] != "<nil>" {
			t.Errorf("the release's %s: got %q, want no error", call, results[call])
		}
	}
	if got := readObject(t, client, server.Bucket, "index"); got != "committed" {
		t.Errorf("the object has %q, want what the release has completed", got)
	}
	if version, record := readRecord(t, client, server.Bucket, "index"); version != "1" || record != nil {
		t.Errorf("got version %s and the record %v, want 1 and no record", version, record)
	}
}
