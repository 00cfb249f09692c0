package release_test

import (
	"runtime"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/filestore"
)

func checkFiles(t *testing.T, w writer) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("filestore needs Linux")
	}
	dir := t.TempDir()
	fences := w.write(t, "filestore", dir)
	store, err := filestore.Open(dir, nil)
	check(t, err)
	checkMark(t, store, fences["stale file"], fences["file"], func(f fencedstore.Fence) error {
		return store.WriteFile(t.Context(), f, "reports/new", []byte("new"))
	})
	if got, err := store.ReadFile(t.Context(), "reports/total"); string(got) != "released" {
		t.Errorf("got %q, %v, want the release's file", got, err)
	}
}

func checkFileFloor(t *testing.T, w writer) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("filestore needs Linux")
	}
	dir := t.TempDir()
	fences := w.write(t, "file-floor", dir)
	store, err := filestore.Open(dir, nil)
	check(t, err)
	checkFloor(t, store, fences["forgotten"])
}
