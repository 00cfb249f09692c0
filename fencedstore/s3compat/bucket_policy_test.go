package s3compat_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
	"github.com/fenced-go/fenced/internal/testenv"
)

// demanding returns a server whose bucket policy requires these headers when an object is created.
// As on AWS, the parts of a multipart upload must not have them.
func demanding(t *testing.T, headers map[string]string) s3test.Server {
	t.Helper()
	return s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
		query := r.URL.Query()
		creates := r.Method == http.MethodPut && !query.Has("uploadId") || r.Method == http.MethodPost && query.Has("uploads")
		for name, want := range headers {
			// A presigned URL carries some headers as query parameters.
			switch got := cmp.Or(r.Header.Get(name), query.Get(name), query.Get(strings.ToLower(name))); {
			case creates && got != want:
				return http.StatusForbidden, "AccessDenied"
			case !creates && got != "":
				return http.StatusBadRequest, "InvalidArgument"
			}
		}
		return 0, ""
	})
}

func TestPolicyThatDemandsHeaders(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	const sse = "X-Amz-Server-Side-Encryption"
	for name, c := range map[string]struct {
		opts    s3compat.Options
		headers map[string]string
	}{
		"SSE-S3": {s3compat.Options{ServerSideEncryption: types.ServerSideEncryptionAes256}, map[string]string{sse: "AES256"}},
		"SSE-KMS": {
			s3compat.Options{SSEKMSKeyID: " alias/billing\n", BucketKeyEnabled: true},
			map[string]string{sse: "aws:kms", sse + "-Aws-Kms-Key-Id": "alias/billing", sse + "-Bucket-Key-Enabled": "true"},
		},
		"ACL": {
			s3compat.Options{ACL: types.ObjectCannedACLBucketOwnerFullControl},
			map[string]string{"X-Amz-Acl": "bucket-owner-full-control"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			srv := demanding(t, c.headers)
			_, err := s3compat.Open(t.Context(), srv.Client(), srv.Bucket, nil)
			if text := fmt.Sprint(err); !strings.Contains(text, "ServerSideEncryption or ACL") || strings.Contains(text, "ListBucket") {
				t.Errorf("without the option: got %v, want an error with %q and without ListBucket", err, "ServerSideEncryption or ACL")
			}
			c.opts.Presigner = s3.NewPresignClient(srv.Client())
			s3test.Uploaded(t, writeEveryKind(t, srv, c.opts))
		})
	}
}

func TestBadHeaderOptionsAreRefused(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	for opts, name := range map[s3compat.Options]string{
		{ServerSideEncryption: "rot13"}:                    "ServerSideEncryption",
		{SSEKMSKeyID: "a\r\nX-Amz-Acl: public-read"}:       "SSEKMSKeyID",
		{SSEKMSKeyID: "a", ServerSideEncryption: "AES256"}: "SSEKMSKeyID",
		{ACL: "everybody"}:                                 "ACL",
	} {
		_, err := s3compat.Open(t.Context(), srv.Client(), srv.Bucket, &opts)
		if got, ok := errors.AsType[*fencedstore.ArgumentError](err); !ok || got.Name != name {
			t.Errorf("%+v: got %v, want an error about %s", opts, err, name)
		}
	}
}

func TestReadOnlyCredentials(t *testing.T) {
	t.Parallel()
	srv, f := s3test.NewFake(t), s3test.By(s3test.Alice, 5)
	writer := s3test.Open(t, srv, nil)
	s3test.Claim(t, writer, f)
	s3test.Put(t, writer, f, "k", s3test.Pattern(20_000))
	var writes atomic.Int64
	getOnly := s3test.Rejecting(t, srv, func(r *http.Request) (int, string) {
		if r.Method != http.MethodGet {
			writes.Add(1)
			// Open reads the missing key "~probe". Without s3:ListBucket, S3 answers 403.
		} else if !strings.Contains(r.URL.Path, "~probe") {
			return 0, ""
		}
		return http.StatusForbidden, "AccessDenied"
	})
	if _, err := s3compat.Open(t.Context(), getOnly.Client(), srv.Bucket, nil); !strings.Contains(fmt.Sprint(err), "Options.ReadOnly") {
		t.Errorf("without the option: got %v, want an error that names Options.ReadOnly", err)
	}
	writes.Store(0)
	s := s3test.Open(t, getOnly, &s3compat.Options{ReadOnly: true})
	s3test.WantValue(t, s, "k", s3test.Pattern(20_000))
	for name, err := range map[string]error{
		"claim":         s.Claim(t.Context(), s3test.By(s3test.Bob, 6)),
		"put":           s.Put(t.Context(), f, "k", strings.NewReader("v"), nil),
		"gc":            s3test.Second(s.GC(t.Context(), f)),
		"presign":       s3test.Second(s.PresignPut(t.Context(), f, time.Minute)),
		"commit upload": s.CommitUpload(t.Context(), f, "k", "name", nil),
	} {
		s3test.WantErr(t, name, err, s3compat.ErrReadOnly)
	}
	if n := writes.Load(); n != 0 {
		t.Errorf("%d writes were sent", n)
	}
	_, err := s3compat.Open(t.Context(), srv.Client(), "elsewhere", &s3compat.Options{ReadOnly: true})
	if !strings.Contains(fmt.Sprint(err), "NoSuchBucket") {
		t.Errorf("no bucket: got %v, want NoSuchBucket", err)
	}
}

type checksummed struct {
	s3compat.API

	md5 *string
	sdk s3.Options
}

func (c *checksummed) PutObject(_ context.Context, in *s3.PutObjectInput, opts ...func(*s3.Options)) (*s3.PutObjectOutput, error) {
	c.md5, c.sdk = in.ContentMD5, s3.Options{}
	for _, opt := range opts {
		opt(&c.sdk)
	}
	return &s3.PutObjectOutput{ETag: new("accepted")}, nil
}

func (*checksummed) DeleteObject(context.Context, *s3.DeleteObjectInput, ...func(*s3.Options)) (*s3.DeleteObjectOutput, error) {
	return new(s3.DeleteObjectOutput), nil
}

func TestDirectoryBucketsGetTheChecksumOfTheSDK(t *testing.T) {
	t.Parallel()
	for bucket, directory := range map[string]bool{"plain": false, "fast--usw2-az1--x-s3": true} {
		api := new(checksummed)
		s3test.WantErr(t, "open", s3test.Second(s3compat.Open(t.Context(), api, bucket, nil)), s3compat.ErrConditionsIgnored)
		crc := api.sdk.RequestChecksumCalculation == aws.RequestChecksumCalculationWhenSupported
		if md5 := api.md5 != nil; crc != directory || md5 == directory {
			t.Errorf("%s: Content-MD5 %t, CRC32 %t", bucket, md5, crc)
		}
	}
}

// The Store must work under a bucket policy that requires If-Match or If-None-Match on every write,
// except on multipart upload parts, which cannot have such a header.
func TestPolicyThatDemandsAConditionOnEveryWrite(t *testing.T) {
	t.Parallel()
	for _, scope := range []string{"/", "/d/"} {
		var denied atomic.Int64
		srv := s3test.Rejecting(t, s3test.NewFake(t), func(r *http.Request) (int, string) {
			inUpload := r.URL.Query().Has("uploadId")
			creates := r.Method == http.MethodPut && !inUpload || r.Method == http.MethodPost && inUpload
			if creates && strings.Contains(r.URL.Path, scope) && r.Header.Get("If-Match")+r.Header.Get("If-None-Match") == "" {
				denied.Add(1)
				return http.StatusForbidden, "AccessDenied"
			}
			return 0, ""
		})
		p := s3test.NewProxy(t, srv.URL)
		s := writeEveryKind(t, srv.Via(p.URL), s3compat.Options{Presigner: s3.NewPresignClient(srv.Client())})
		// Lose the reply to the next upload, a page of the key index. The retry finds that the page
		// already exists, and must overwrite it with If-Match.
		p.Next(s3test.IsData, s3test.DoReset)
		s3test.Fill(t, s, s3test.By(s3test.Alice, 5))
		s3test.Put(t, s, s3test.By(s3test.Alice, 5), "small", []byte("v"))
		for range 2 {
			s3test.WantErr(t, "link", s3test.Second(s.PresignGet(t.Context(), s3test.Resource, "small", time.Minute, nil)), nil)
		}
		if denied.Load() != 1 {
			t.Errorf("%d writes were denied, want only the probe's", denied.Load())
		}
	}
}
