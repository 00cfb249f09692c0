package release_test

import (
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/internal/testenv"
)

type countingClient struct {
	*s3.Client

	completions atomic.Int64
}

func (c *countingClient) CompleteMultipartUpload(ctx context.Context, in *s3.CompleteMultipartUploadInput, opts ...func(*s3.Options)) (*s3.CompleteMultipartUploadOutput, error) {
	c.completions.Add(1)
	return c.Client.CompleteMultipartUpload(ctx, in, opts...)
}

// unfinishedWrites is a store on a bucket where an old version crashed during Publish calls.
type unfinishedWrites struct {
	*s3compat.Store
	client *countingClient
	bucket string
}

func openUnfinishedWrites(t *testing.T, server *testenv.S3) unfinishedWrites {
	t.Helper()
	client := &countingClient{Client: newS3Client(server)}
	store, err := s3compat.Open(t.Context(), client, server.Bucket, nil)
	check(t, err)
	return unfinishedWrites{store, client, server.Bucket}
}

// checkReleasedPublish has an old version crash at each stage of a Publish. The current code must
// be able to take over.
func checkReleasedPublish(t *testing.T, w writer) {
	t.Helper()
	server := testenv.NewS3(t)
	fences := w.write(t, "s3-publish", server.DirectURL(), server.Bucket, server.AccessKey, server.SecretKey)
	u := openUnfinishedWrites(t, server)

	// Do not claim "aborted". The claim would wait for minutes to see whether S3 still finishes the
	// upload.
	u.checkRecordIsKept(t, fences["aborted"], []string{"conditional", "fence", "over", "parts", "size", "until", "upload", "write"})
	u.checkTakeover(t, fences["announced"], "old", 0)
	u.checkTakeover(t, fences["committed"], "new", 1)
	// The claim must not complete this upload again: the object's metadata proves that it is done.
	u.checkTakeover(t, fences["completed"], "new", 0)
}

// checkClassAndTags has an old version crash just before it completes a Publish with a storage class
// and tags. The object that the current code completes must have the tags. The server stores no
// class, so the writer checks that it has sent one.
func checkClassAndTags(t *testing.T, w writer) {
	t.Helper()
	server := testenv.NewS3(t)
	fences := w.write(t, "s3-tagged", server.DirectURL(), server.Bucket, server.AccessKey, server.SecretKey)
	u := openUnfinishedWrites(t, server)
	u.checkTakeover(t, fences["committed"], "new", 1)
	out, err := u.client.GetObjectTagging(t.Context(), &s3.GetObjectTaggingInput{Bucket: &u.bucket, Key: new("committed")})
	check(t, err)
	var tags []string
	for _, tag := range out.TagSet {
		tags = append(tags, *tag.Key+"="+*tag.Value)
	}
	if !slices.Equal(tags, []string{"keep=7y"}) {
		t.Errorf("got the tags %q, want keep=7y", tags)
	}
}

// checkRecordIsKept checks that a Put preserves all fields of an old version's record of a pending
// upload.
func (u unfinishedWrites) checkRecordIsKept(t *testing.T, f fencedstore.Fence, fields []string) {
	t.Helper()
	_, before := readRecord(t, u.client.Client, u.bucket, f.Resource)
	if got := slices.Sorted(maps.Keys(before)); !slices.Equal(got, fields) {
		t.Fatalf("the release wrote the fields %v, want %v", got, fields)
	}
	check(t, u.Put(t.Context(), f, "new", strings.NewReader("new"), nil))
	version, after := readRecord(t, u.client.Client, u.bucket, f.Resource)
	if version != "4" {
		t.Errorf("got version %s, want 4", version)
	}
	for _, field := range fields {
		if !reflect.DeepEqual(after[field], before[field]) {
			t.Errorf("field %s: got %v, want %v", field, after[field], before[field])
		}
	}
}

// checkTakeover claims f's resource with a newer fence. The claim must complete or abort f's
// pending upload, and keep the resource's other keys.
func (u unfinishedWrites) checkTakeover(t *testing.T, f fencedstore.Fence, wantContent string, wantCompletions int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	key := f.Resource
	if version, record := readRecord(t, u.client.Client, u.bucket, key); version != "4" || record == nil {
		t.Fatalf("%s: the release wrote version %s and the record %v, want 4 and a record", key, version, record)
	}
	u.client.completions.Store(0)
	check(t, u.Claim(ctx, fencedstore.Fence{Resource: f.Resource, ID: f.ID + 1, Holder: fencedstore.NewHolder()}))

	if got := u.client.completions.Load(); got != wantCompletions {
		t.Errorf("%s: the claim sent %d completions, want %d", key, got, wantCompletions)
	}
	if got := readObject(t, u.client.Client, u.bucket, key); got != wantContent {
		t.Errorf("%s: the object has %q, want %q", key, got, wantContent)
	}
	wantNoUploads(t, u.client.Client, u.bucket, key)
	if version, record := readRecord(t, u.client.Client, u.bucket, key); version != "3" || record != nil {
		t.Errorf("%s: got version %s and the record %v, want 3 and no record", key, version, record)
	}
	if list, err := u.List(ctx, f.Resource, "entry/"); len(list) != 500 {
		t.Errorf("%s: got %d entries, %v, want 500", key, len(list), err)
	}
	wantError(t, key+": a write with the release's fence", u.Publish(ctx, f, key, strings.NewReader("stale"), nil), fencedstore.ErrStale)
}

func wantNoUploads(t *testing.T, client *s3.Client, bucket, key string) {
	t.Helper()
	uploads, err := client.ListMultipartUploads(t.Context(), &s3.ListMultipartUploadsInput{Bucket: &bucket, Prefix: &key})
	check(t, err)
	if len(uploads.Uploads) > 0 {
		t.Errorf("%s: %d uploads are still open", key, len(uploads.Uploads))
	}
}

// readRecord returns the resource's storage format version, and the record of its pending upload.
// name is both the resource and the object key.
func readRecord(t *testing.T, client *s3.Client, bucket, name string) (version string, record map[string]any) {
	t.Helper()
	header, rest, _ := strings.Cut(readObject(t, client, bucket, "fenced/"+name+"/register"), "\n")
	var register struct {
		Publishing map[string]map[string]any `json:"publishing"`
	}
	check(t, json.NewDecoder(strings.NewReader(rest)).Decode(&register))
	return strings.Fields(header)[1], register.Publishing[name]
}
