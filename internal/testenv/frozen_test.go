package testenv_test

import (
	"fmt"
	"os"
	"testing"
	"testing/fstest"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestReleasesInheritUnchangedTexts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	err := os.CopyFS(dir, fstest.MapFS{
		"v2/a.sql": {Data: []byte("a2")}, "v2/b.sql": {Data: []byte("b2")},
		"v10/b.sql": {Data: []byte("b10")}, "v10/c.sql": {Data: []byte("c10")},
		"fuzz/seed": {},
	})
	if err != nil {
		t.Fatal(err)
	}
	var got string
	for _, r := range testenv.Releases(t, dir) {
		got += fmt.Sprintln(r, r.Text(t, "a"), r.Text(t, "b"), r.Has("c"))
	}
	if want := "v2 a2 b2 false\nv10 a2 b10 true\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
