package conventions_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func text(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestImagesHaveVersionsThatTheReadmeListsAsTested(t *testing.T) {
	t.Parallel()
	_, status, _ := strings.Cut(text(t, "README.md"), "It is tested on")
	tested := map[string][]string{}
	for _, m := range regexp.MustCompile(`(Redis|Postgres) ([\d.]+) and ([\d.]+),`).FindAllStringSubmatch(status, -1) {
		tested[strings.ToLower(m[1])] = m[2:]
	}
	image := regexp.MustCompile(`\b(redis|postgres):(\d[\d.]*)`)
	for _, name := range []string{"docs/install.md", "docs/internals/testing.md", "test/run.sh", "internal/testenv/images.go"} {
		images := image.FindAllStringSubmatch(text(t, name), -1)
		if len(images) == 0 {
			t.Errorf("%s names no image", name)
		}
		for _, m := range images {
			server, version := m[1], m[2]
			if !slices.Contains(tested[server], version) {
				t.Errorf("%s names %s, want one of the versions %q", name, m[0], tested[server])
			}
		}
	}
}
