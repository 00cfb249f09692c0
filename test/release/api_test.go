package release_test

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// upgradeSteps lists the incompatible changes since the last release, as apidiff reports them. Each
// has a step under "Unreleased" in CHANGELOG.md. Empty the list at a release.
var upgradeSteps []string

type apidiff string

// export writes the API of the module in tree/sub to a file, and returns the file's path.
func (a apidiff) export(t *testing.T, tree, sub string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "api")
	run(t, filepath.Join(tree, sub), string(a), "-m", "-w", file, path.Join(module, sub))
	return file
}

// breaks returns the incompatible changes between two API files. It reads apidiff's output, because
// the exit code is 0 even if there are some.
func (a apidiff) breaks(t *testing.T, oldAPI, newAPI string) string {
	t.Helper()
	hasStep := func(change string) bool { return slices.Contains(upgradeSteps, change) }
	changes := strings.Split(run(t, ".", string(a), "-m", "-incompatible", oldAPI, newAPI), "\n")
	return strings.Join(slices.DeleteFunc(changes, hasStep), "\n")
}

// modules returns the folders of the release's importable modules.
func (r release) modules(t *testing.T) []string {
	t.Helper()
	dirs := []string{"."}
	for _, file := range r.files(t, "contrib") {
		if path.Base(file) == "go.mod" {
			dirs = append(dirs, path.Dir(file))
		}
	}
	return dirs
}

func TestAPIIsCompatibleWithTheLastRelease(t *testing.T) {
	tool := apidiff(run(t, ".", "go", "tool", "-n", "apidiff"))
	// With -trimpath, all checkouts share the build cache.
	t.Setenv("GOFLAGS", run(t, ".", "go", "env", "GOFLAGS")+" -trimpath")
	dir := t.TempDir() // a private clone, because this test changes files
	last.cloneTo(t, dir)
	for _, sub := range last.modules(t) {
		// To prove that the check can fail, add a function to the old API. Its removal must be
		// the only incompatible change.
		pkg := sub
		if sub == "." {
			pkg = "migrations"
		}
		writeFile(t, dir, pkg+"/extra.go", "package "+path.Base(pkg)+"\n\nfunc Extra() {}\n")
		got := tool.breaks(t, tool.export(t, dir, sub), tool.export(t, root, sub))
		if !regexp.MustCompile(`^- (\./migrations\.)?Extra: removed$`).MatchString(got) {
			t.Errorf("module %s: want no incompatible change but the test's own Extra, got:\n%s", sub, got)
		}
	}
}
