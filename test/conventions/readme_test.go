package conventions_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestContributingListsTheFilesOfLargePackages(t *testing.T) {
	t.Parallel()
	for _, pkg := range []string{"fencedstore/s3compat"} {
		_, section, _ := strings.Cut(text(t, "CONTRIBUTING.md"), "### `"+pkg+"`\n")
		section, _, _ = strings.Cut(section, "\n#")
		files, err := filepath.Glob(filepath.Join(root, pkg, "*.go"))
		if err != nil || len(files) == 0 {
			t.Fatalf("%d files: %v", len(files), err)
		}
		for _, file := range files {
			name := strings.TrimSuffix(filepath.Base(file), ".go")
			if n := strings.Count(section, "`"+name+"`"); n != 1 && !strings.HasSuffix(name, "_test") {
				t.Errorf("%s is listed %d times under %s in CONTRIBUTING.md", name, n, pkg)
			}
		}
	}
}

func text(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
