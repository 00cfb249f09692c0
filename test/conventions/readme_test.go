package conventions_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestPagesShowCodeThatCompiles(t *testing.T) {
	t.Parallel()
	for page, sources := range map[string][]string{
		"README.md":          {"example_test.go"},
		"docs/monitoring.md": {"contrib/otelfence/example_test.go"},
		"docs/redis-data.md": {"fencedstore/redisstore/example_test.go"},
		"docs/leader.md":     {"test/electors/etcd_test.go", "test/electors/zookeeper_test.go", "test/electors/kubernetes_test.go"},
	} {
		blocks := regexp.MustCompile("(?s)\n```go\n(.*?)```").FindAllStringSubmatch(text(t, page), -1)
		if len(blocks) == 0 {
			t.Errorf("%s has no Go block", page)
		}
		for _, block := range blocks {
			if !slices.ContainsFunc(sources, func(name string) bool { return strings.Contains(text(t, name), block[1]) }) {
				t.Errorf("a Go block of %s is not in %v:\n%s", page, sources, block[1])
			}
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
