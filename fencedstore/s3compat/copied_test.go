package s3compat_test

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
)

func readRange(t *testing.T, s *s3compat.Store, key string, offset, length int64) ([]byte, error) {
	t.Helper()
	o, err := s.Get(t.Context(), resource, key, &s3compat.GetOptions{Offset: offset, Length: length})
	if err != nil {
		return nil, err
	}
	defer func() { _ = o.Body.Close() }()
	return io.ReadAll(o.Body)
}

// A bucket that was copied or encrypted anew has the same bytes under other ETags. Some tools
// also drop the metadata.
func TestValuesInACopiedBucketAreReadable(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	p := newProxy(t, srv.url)
	s := open(t, srv.via(p.URL), &s3compat.Options{Presigner: s3.NewPresignClient(srv.client())})
	claim(t, s, by(alice, 5))
	value := pattern(30_000)
	put(t, s, by(alice, 5), "with checksum", value)
	wantErr(t, "commit", s.CommitUpload(t.Context(), by(alice, 5), "without", uploaded(t, s).Name, nil), nil)
	p.alter(func(r *request, resp *response) {
		if r.method == http.MethodGet && strings.Contains(r.path, "/d/") {
			resp.header.Set("ETag", `"0123"`)
			resp.header.Del("X-Amz-Meta-Fence-Id")
		}
	})
	for _, key := range []string{"with checksum", "without"} {
		wantValue(t, s, key, value)
		for range 2 {
			p.take()
			if got, err := readRange(t, s, key, 100, 10); err != nil || !bytes.Equal(got, value[100:110]) {
				t.Errorf("%s: got %x, %v, want %x", key, got, err, value[100:110])
			}
		}
		if n := len(p.take()); n != 2 {
			t.Errorf("%s: the second range took %d requests, want 2", key, n)
		}
	}
}

func TestRangeOfAnObjectThatWasOverwrittenIsCorrupt(t *testing.T) {
	t.Parallel()
	srv := newFake(t)
	s := open(t, srv, nil)
	claim(t, s, by(alice, 5))
	put(t, s, by(alice, 5), "k", pattern(30_000))
	_, err := srv.client().PutObject(t.Context(), &s3.PutObjectInput{
		Bucket: &srv.bucket, Key: &objects(t, srv, "fenced/invoices/d/")[0], Body: bytes.NewReader(make([]byte, 30_000)),
		Metadata: map[string]string{"fence-id": "5"},
	})
	wantErr(t, "overwrite", err, nil)
	wantErr(t, "range", second(readRange(t, s, "k", 100, 10)), s3compat.ErrCorrupt)
}

// The register gets another ETag, with the same bytes, while a write is in doubt.
func TestRegisterWhoseETagChangedIsWritten(t *testing.T) {
	t.Parallel()
	s, p, srv := wired(t, nil)
	claim(t, s, by(alice, 5))
	old, sent := etagOf(t, srv, "p/invoices/register"), 0
	p.set(func(r *request) fault {
		switch r.header.Get("If-Match") {
		case old:
			r.header.Set("If-Match", `"gone"`)
			if sent++; sent == 1 {
				return say500
			}
		case `"new"`:
			r.header.Set("If-Match", old)
		}
		return pass
	})
	p.alter(func(_ *request, resp *response) {
		if resp.header.Get("ETag") == old {
			resp.header.Set("ETag", `"new"`)
		}
	})
	put(t, s, by(alice, 5), "k", []byte("v"))
	wantValue(t, s, "k", []byte("v"))
}
