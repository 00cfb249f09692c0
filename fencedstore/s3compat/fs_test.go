package s3compat_test

import (
	"bytes"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/fstest"

	"github.com/fenced-go/fenced/fencedstore/s3compat"
	"github.com/fenced-go/fenced/fencedstore/s3compat/internal/s3test"
)

func snapshot(t *testing.T, s *s3compat.Store) fs.FS {
	t.Helper()
	fsys, err := s.FS(t.Context(), s3test.Resource)
	if err != nil {
		t.Fatal(err)
	}
	return fsys
}

func TestFS(t *testing.T) {
	t.Parallel()
	files := []string{"a.txt", "a/b", "a/c/d", "a0", "empty", "object", "ü/ü"}
	hidden := []string{"a", ".", "/rooted", "a//b", "a/../b", "dir/", `back\slash`, "only/./odd"}
	for name, padding := range map[string]int{"in the register": 0, "in pages": 2000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, f := s3test.Open(t, s3test.NewFake(t), &s3compat.Options{InlineLimit: 5}), s3test.By(s3test.Alice, 5)
			if err := fstest.TestFS(snapshot(t, s)); err != nil {
				t.Errorf("never claimed: %v", err)
			}
			s3test.Claim(t, s, f)
			for _, key := range slices.Concat(files, hidden) {
				s3test.Put(t, s, f, key, []byte(key))
			}
			s3test.Put(t, s, f, "empty", nil)
			for i := range padding / 50 { // large metadata pushes the key index out of the register
				opts := &s3compat.PutOptions{Metadata: map[string]string{"m": string(bytes.Repeat([]byte("x"), padding))}}
				s3test.WantErr(t, "put", s.Put(t.Context(), f, s3test.ManyKey(i), bytes.NewReader(nil), opts), nil)
			}
			fsys := snapshot(t, s)
			if err := fstest.TestFS(fsys, files...); err != nil {
				t.Error(err)
			}
			for _, name := range []string{"absent", "only", "dir", `back\slash`, "a/b/c"} {
				s3test.WantErr(t, name, s3test.Second(fs.Stat(fsys, name)), fs.ErrNotExist)
			}
		})
	}
}

func TestFSShowsOneStateUntilItIsCollected(t *testing.T) {
	t.Parallel()
	s, f := s3test.Open(t, s3test.NewFake(t), &s3compat.Options{Grace: -1}), s3test.By(s3test.Alice, 5)
	s3test.Claim(t, s, f)
	s3test.Put(t, s, f, "k", s3test.Pattern(20_000))
	fsys := snapshot(t, s)
	s3test.Put(t, s, f, "k", s3test.Pattern(20_001))
	s3test.Put(t, s, f, "new", nil)
	if got, err := fs.ReadFile(fsys, "k"); err != nil || !bytes.Equal(got, s3test.Pattern(20_000)) {
		t.Errorf("got %d bytes, %v, want the old value", len(got), err)
	}
	s3test.WantErr(t, "new", s3test.Second(fs.Stat(fsys, "new")), fs.ErrNotExist)
	collect(t, s, f)
	s3test.WantErr(t, "after GC", s3test.Second(fs.ReadFile(fsys, "k")), s3compat.ErrSnapshotExpired)
}

func TestFSServesRangesOverHTTP(t *testing.T) {
	t.Parallel()
	s := s3test.Open(t, s3test.NewFake(t), nil)
	s3test.Claim(t, s, s3test.By(s3test.Alice, 5))
	s3test.Put(t, s, s3test.By(s3test.Alice, 5), "reports/k", s3test.Pattern(20_000))
	req, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/reports/k", http.NoBody), httptest.NewRecorder()
	req.Header.Set("Range", "bytes=100-199")
	http.FileServerFS(snapshot(t, s)).ServeHTTP(w, req)
	if got, _ := io.ReadAll(w.Body); w.Code != http.StatusPartialContent || !bytes.Equal(got, s3test.Pattern(20_000)[100:200]) {
		t.Errorf("got status %d with %d bytes, want 206 with bytes 100 to 199 of the value", w.Code, len(got))
	}
}
