package conventions_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestReadmeShowsCodeThatCompiles(t *testing.T) {
	t.Parallel()
	example := text(t, "example_test.go")
	blocks := regexp.MustCompile("(?s)\n```go\n(.*?)```").FindAllStringSubmatch(text(t, "README.md"), -1)
	if len(blocks) == 0 {
		t.Fatal("README.md has no Go block")
	}
	for _, block := range blocks {
		if !strings.Contains(example, block[1]) {
			t.Errorf("a Go block of README.md is not in example_test.go:\n%s", block[1])
		}
	}
}

func TestContributingListsTheFilesOfLargePackages(t *testing.T) {
	t.Parallel()
	for _, pkg := range []string{"fencedstore/postgres", "fencedstore/s3compat"} {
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
