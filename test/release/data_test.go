package release_test

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

// writer is the path of testdata/writer, built against the release.
type writer string

// write fills a server and returns the fences used, parsed from the release's fence text.
func (w writer) write(t *testing.T, args ...string) map[string]fencedstore.Fence {
	t.Helper()
	var fences map[string]fencedstore.Fence
	check(t, json.Unmarshal([]byte(run(t, ".", string(w), args...)), &fences))
	return fences
}

func TestDataOfTheReleaseOpens(t *testing.T) {
	dir := filepath.Join(checkoutRelease(t), "writer")
	check(t, os.CopyFS(dir, os.DirFS("testdata/writer")))
	run(t, dir, "go", "build")
	w := writer(filepath.Join(dir, "writer"))
	t.Run("redis", func(t *testing.T) { checkRedis(t, w) })
	t.Run("postgres", func(t *testing.T) { checkPostgres(t, w) })
	t.Run("s3", func(t *testing.T) { checkS3(t, w) })
}

// checkMark checks a mark left by the release: it refuses the stale fence, and accepts the
// current one until a successor claims.
func checkMark(t *testing.T, store fencedstore.Claimer, stale, current fencedstore.Fence, write func(fencedstore.Fence) error) {
	t.Helper()
	wantError(t, "claim of the stale fence", store.Claim(t.Context(), stale), fencedstore.ErrStale)
	wantError(t, "write with the stale fence", write(stale), fencedstore.ErrStale)
	check(t, write(current))

	next := fencedstore.Fence{Resource: current.Resource, ID: current.ID, Holder: fencedstore.NewHolder()}
	wantError(t, "claim of the same ID", store.Claim(t.Context(), next), fencedstore.ErrFenceReused)
	next.ID++
	check(t, store.Claim(t.Context(), next))
	check(t, write(next))
	wantError(t, "write after a successor's", write(current), fencedstore.ErrStale)
}

func wantError(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
}
