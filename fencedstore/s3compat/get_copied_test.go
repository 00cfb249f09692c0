package s3compat_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func readRange(t *testing.T, s *s3compat.Store, key string, offset, length int64) ([]byte, error) {
	t.Helper()
	o, err := s.Get(t.Context(), s3test.Resource, key, &s3compat.GetOptions{Offset: offset, Length: length})
	if err != nil {
		return nil, err
	}
	defer func() { _ = o.Body.Close() }()
	return io.ReadAll(o.Body)
}

// Copying or re-encrypting a bucket changes the objects' ETags, and may drop their metadata. Get
// must not take that for corruption.
func TestValuesInACopiedBucketAreReadable(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	p := s3test.NewProxy(t, srv.URL)
	s := s3test.Open(t, srv.Via(p.URL), &s3compat.Options{Presigner: s3.NewPresignClient(srv.Client())})
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	value := s3test.Pattern(30_000)
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "with checksum", value)
	s3test.WantErr(t, "commit", s.CommitUpload(t.Context(), s3test.By(s3test.Alice, 5), "without", s3test.Uploaded(t, s).Name, nil), nil)
	p.Alter(func(r *s3test.Request, resp *s3test.Response) {
		if r.Method == http.MethodGet && strings.Contains(r.Path, "/d/") {
			resp.Header.Set("ETag", `"0123"`)
			resp.Header.Del("X-Amz-Meta-Fence-Id")
		}
	})
	for _, key := range []string{"with checksum", "without"} {
		s3test.WantValue(t, s, key, value)
		for range 2 {
			p.Take()
			if got, err := readRange(t, s, key, 100, 10); err != nil || !bytes.Equal(got, value[100:110]) {
				t.Errorf("%s: got %x, %v, want %x", key, got, err, value[100:110])
			}
		}
		if n := len(p.Take()); n != 2 {
			t.Errorf("%s: the second range took %d requests, want 2", key, n)
		}
	}
}

func TestRangeOfAnObjectThatWasOverwrittenIsCorrupt(t *testing.T) {
	t.Parallel()
	srv := s3test.NewFake(t)
	s := s3test.Open(t, srv, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", s3test.Pattern(30_000))
	_, err := srv.Client().PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.Bucket, Key: &s3test.Objects(t, srv, "fenced/invoices/d/")[0], Body: bytes.NewReader(make([]byte, 30_000)),
		Metadata: map[string]string{"fence-id": "5"},
	})
	s3test.WantErr(t, "overwrite", err, nil)
	s3test.WantErr(t, "range", s3test.Second(readRange(t, s, "k", 100, 10)), s3compat.ErrCorrupt)
}

// An object's ETag can change without a write, as on re-encryption. If that happens while a Put
// retries after a 500, the Put must succeed with the new ETag.
func TestRegisterWhoseETagChangedIsWritten(t *testing.T) {
	t.Parallel()
	s, p, srv := s3test.Wired(t, nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	old, sent := s3test.ETagOf(t, srv, "p/invoices/register"), 0
	p.Set(func(r *s3test.Request) s3test.Fault {
		switch r.Header.Get("If-Match") {
		case old:
			r.Header.Set("If-Match", `"gone"`)
			sent++
			if sent == 1 {
				return s3test.Say500
			}
		case `"new"`:
			r.Header.Set("If-Match", old)
		}
		return s3test.Pass
	})
	p.Alter(func(_ *s3test.Request, resp *s3test.Response) {
		if resp.Header.Get("ETag") == old {
			resp.Header.Set("ETag", `"new"`)
		}
	})
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "k", []byte("v"))
	s3test.WantValue(t, s, "k", []byte("v"))
}
