package s3compat_test

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/bucket"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

const (
	classHeader   = "X-Amz-Storage-Class"
	taggingHeader = "X-Amz-Tagging"
)

func (s *site) publishWith(opts *s3compat.PublishOptions) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), s3test.Within)
	defer cancel()
	return s.alice.Publish(ctx, s.older, s.key, strings.NewReader("new"), opts)
}

func (s *site) tagsOf(key string) map[string]string {
	s.t.Helper()
	out, err := s.srv.Client().GetObjectTagging(s.t.Context(), &s3.GetObjectTaggingInput{Bucket: &s.srv.Bucket, Key: &key})
	if err != nil {
		s.t.Fatal(err)
	}
	tags := map[string]string{}
	for _, tag := range out.TagSet {
		tags[aws.ToString(tag.Key)] = aws.ToString(tag.Value)
	}
	return tags
}

func (s *site) classOf(key string) types.StorageClass {
	s.t.Helper()
	out, err := s.srv.Client().HeadObject(s.t.Context(), &s3.HeadObjectInput{Bucket: &s.srv.Bucket, Key: &key})
	if err != nil {
		s.t.Fatal(err)
	}
	return out.StorageClass
}

// taggingSite has a server that stores tags. Only the fake stores storage classes.
func taggingSite(t *testing.T) *site {
	t.Helper()
	one, two := s3test.NewGateways(t)
	s := newSite(t, one, two)
	if os.Getenv("FENCED_TEST_S3_URL") != "" && !s.keepsTagsOfBareUploads() {
		t.Skip("the provider drops the tags of every multipart upload, as Ceph 16 does")
	}
	return s
}

func (s *site) keepsTagsOfBareUploads() bool {
	s.t.Helper()
	ctx, client, key := s.t.Context(), s.srv.Client(), s.key+"-upload"
	upload, err := client.CreateMultipartUpload(ctx, &s3.CreateMultipartUploadInput{Bucket: &s.srv.Bucket, Key: &key, Tagging: new("a=b")})
	if err != nil {
		s.t.Fatal(err)
	}
	first := new(int32(1))
	part, err := client.UploadPart(ctx, &s3.UploadPartInput{
		Bucket: &s.srv.Bucket, Key: &key, UploadId: upload.UploadId, PartNumber: first, Body: strings.NewReader("v"),
	})
	if err != nil {
		s.t.Fatal(err)
	}
	_, err = client.CompleteMultipartUpload(ctx, &s3.CompleteMultipartUploadInput{
		Bucket: &s.srv.Bucket, Key: &key, UploadId: upload.UploadId,
		MultipartUpload: &types.CompletedMultipartUpload{Parts: []types.CompletedPart{{PartNumber: first, ETag: part.ETag}}},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return len(s.tagsOf(key)) > 0
}

func TestPublishStoresTheTagsThatPutObjectStores(t *testing.T) {
	t.Parallel()
	s := taggingSite(t)
	bare := s.key + "-bare"
	for _, c := range []struct {
		tagging *string
		want    map[string]string
	}{
		{new("team=billing&keep=7y"), map[string]string{"team": "billing", "keep": "7y"}},
		{new("cost%20centre=a%2Bb%2Fc"), map[string]string{"cost centre": "a+b/c"}},
		{new("draft"), map[string]string{"draft": ""}},
		{nil, nil}, // keeps no tag of the object that it replaces
	} {
		in := &s3.PutObjectInput{Bucket: &s.srv.Bucket, Key: &bare, Body: strings.NewReader("new"), Tagging: c.tagging}
		s3test.WantErr(t, "PutObject", s3test.Second(s.srv.Client().PutObject(t.Context(), in)), nil)
		s3test.WantErr(t, "Publish", s.publishWith(&s3compat.PublishOptions{Tagging: c.tagging}), nil)
		published, put := s.tagsOf(s.key), s.tagsOf(bare)
		if !maps.Equal(published, c.want) || !maps.Equal(put, c.want) {
			t.Errorf("got the tags %q from Publish and %q from PutObject, want %q", published, put, c.want)
		}
	}
}

func TestPublishStoresTheClassThatPutObjectStores(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	bare := s.key + "-bare"
	for _, class := range []types.StorageClass{types.StorageClassStandardIa, types.StorageClassDeepArchive, "COLD"} {
		in := &s3.PutObjectInput{Bucket: &s.srv.Bucket, Key: &bare, Body: strings.NewReader("new"), StorageClass: class}
		s3test.WantErr(t, "PutObject", s3test.Second(s.srv.Client().PutObject(t.Context(), in)), nil)
		s3test.WantErr(t, "Publish", s.publishWith(&s3compat.PublishOptions{StorageClass: class}), nil)
		published, put := s.classOf(s.key), s.classOf(bare)
		if published != class || put != class {
			t.Errorf("got the class %q from Publish and %q from PutObject, want %q", published, put, class)
		}
	}
}

// The first Publish of a Store also writes the objects of its probe.
func TestOnlyThePublishedObjectGetsClassAndTags(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		opts s3compat.PublishOptions
		want []string
	}{
		"set": {
			s3compat.PublishOptions{StorageClass: types.StorageClassGlacierIr, Tagging: new("a=b")},
			[]string{"create /tests/k GLACIER_IR", "create /tests/k a=b"},
		},
		"unset": {},
		"empty": {opts: s3compat.PublishOptions{Tagging: new("")}},
	} {
		store, proxy, _ := s3test.Wired(t, nil)
		f := s3test.By(s3test.Alice, 5)
		s3test.Claim(t, store, f)
		s3test.WantErr(t, name, store.Publish(t.Context(), f, "k", strings.NewReader("v"), &c.opts), nil)
		var got []string
		for _, r := range proxy.Take() {
			for _, value := range slices.Concat(r.Header[classHeader], r.Header[taggingHeader]) {
				got = append(got, stepOf(r)+" "+r.Path+" "+value)
			}
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got the headers %q, want %q", name, got, c.want)
		}
	}
}

func TestUploadThatASuccessorCompletesKeepsClassAndTags(t *testing.T) {
	t.Parallel()
	takeOver := func(s *site, opts *s3compat.PublishOptions) {
		s.failAt(completeStep, s3test.Late, s3test.SayDenied)
		wantOnly(t, "the write that crashes", s.publishWith(opts), fencedstore.ErrUnknownOutcome)
		s.want("before the claim", "old")
		s3test.Claim(t, s.bob, s.newer)
		s.want("after the claim", "new")
	}
	s := fakeSite(t)
	takeOver(s, &s3compat.PublishOptions{StorageClass: types.StorageClassStandardIa})
	if got := s.classOf(s.key); got != types.StorageClassStandardIa {
		t.Errorf("got the class %q, want STANDARD_IA", got)
	}
	s = taggingSite(t)
	takeOver(s, &s3compat.PublishOptions{Tagging: new("keep=7y")})
	if got := s.tagsOf(s.key); got["keep"] != "7y" {
		t.Errorf("got the tags %q, want keep=7y", got)
	}
}

func TestRefusedClassOrTagsLeaveNoUpload(t *testing.T) {
	t.Parallel()
	s := taggingSite(t)
	s.alice = s.rejecting(func(r *http.Request) (int, string) {
		switch {
		case r.Header.Get(classHeader) == "COLD":
			return http.StatusBadRequest, "InvalidStorageClass"
		case r.Header.Get(taggingHeader) == "without=right":
			return http.StatusForbidden, "AccessDenied"
		}
		return 0, ""
	})
	for want, opts := range map[string]s3compat.PublishOptions{
		"InvalidStorageClass": {StorageClass: "COLD"},
		"AccessDenied":        {Tagging: new("without=right")},
		"InvalidArgument":     {Tagging: new("twice=1&twice=2")},
		"InvalidTag":          {Tagging: new("long=" + strings.Repeat("v", 257))},
	} {
		err := s.publishWith(&opts)
		if _, code := bucket.Status(err); code != want || errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want the server's %s and a known outcome", err, want)
		}
		s.want(want, "old")
		s.wantTidy(want)
	}
}

// AWS answers HEAD for an archived object, but refuses GET until the object is restored.
func TestPublishAndClaimNeverReadAnArchivedObject(t *testing.T) {
	t.Parallel()
	s := fakeSite(t)
	store := s.rejecting(func(r *http.Request) (int, string) {
		if r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, s.key) {
			return http.StatusForbidden, "InvalidObjectState"
		}
		return 0, ""
	})
	s.leaveCommitted()
	s3test.Claim(t, store, s.newer)
	s.want("after the claim", "new")
	opts := &s3compat.PublishOptions{StorageClass: types.StorageClassDeepArchive}
	for _, content := range []string{"first", "second"} {
		s3test.WantErr(t, content, store.Publish(t.Context(), s.newer, s.key, strings.NewReader(content), opts), nil)
		s.want("after the write", content)
	}
	s.wantTidy("afterwards")
}
