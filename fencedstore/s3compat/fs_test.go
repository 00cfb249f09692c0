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
)

func snapshot(t *testing.T, s *s3compat.Store) fs.FS {
	t.Helper()
	fsys, err := s.FS(t.Context(), resource)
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
			s, f := open(t, newFake(t), &s3compat.Options{InlineLimit: 5}), by(alice, 5)
			if err := fstest.TestFS(snapshot(t, s)); err != nil {
				t.Errorf("never claimed: %v", err)
			}
			claim(t, s, f)
			for _, key := range slices.Concat(files, hidden) {
				put(t, s, f, key, []byte(key))
			}
			put(t, s, f, "empty", nil)
			for i := range padding / 50 { // few files, with entries that overflow the register
				opts := &s3compat.PutOptions{Metadata: map[string]string{"m": string(bytes.Repeat([]byte("x"), padding))}}
				wantErr(t, "put", s.Put(t.Context(), f, manyKey(i), bytes.NewReader(nil), opts), nil)
			}
			fsys := snapshot(t, s)
			if err := fstest.TestFS(fsys, files...); err != nil {
				t.Error(err)
			}
			for _, name := range []string{"absent", "only", "dir", `back\slash`, "a/b/c"} {
				wantErr(t, name, second(fs.Stat(fsys, name)), fs.ErrNotExist)
			}
		})
	}
}

func TestFSShowsOneStateUntilItIsCollected(t *testing.T) {
	t.Parallel()
	s, f := open(t, newFake(t), &s3compat.Options{Grace: -1}), by(alice, 5)
	claim(t, s, f)
	put(t, s, f, "k", pattern(20_000))
	fsys := snapshot(t, s)
	put(t, s, f, "k", pattern(20_001))
	put(t, s, f, "new", nil)
	if got, err := fs.ReadFile(fsys, "k"); err != nil || !bytes.Equal(got, pattern(20_000)) {
		t.Errorf("got %d bytes, %v, want the old value", len(got), err)
	}
	wantErr(t, "new", second(fs.Stat(fsys, "new")), fs.ErrNotExist)
	collect(t, s, f)
	wantErr(t, "after GC", second(fs.ReadFile(fsys, "k")), s3compat.ErrSnapshotExpired)
}

func TestFSServesRangesOverHTTP(t *testing.T) {
	t.Parallel()
	s := open(t, newFake(t), nil)
	claim(t, s, by(alice, 5))
	put(t, s, by(alice, 5), "reports/k", pattern(20_000))
	req, w := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/reports/k", http.NoBody), httptest.NewRecorder()
	req.Header.Set("Range", "bytes=100-199")
	http.FileServerFS(snapshot(t, s)).ServeHTTP(w, req)
	if got, _ := io.ReadAll(w.Body); w.Code != http.StatusPartialContent || !bytes.Equal(got, pattern(20_000)[100:200]) {
		t.Errorf("got %d with %d bytes", w.Code, len(got))
	}
}
