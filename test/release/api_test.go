package release_test

import (
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// limitChange matches apidiff's report that MaxResources has changed. That constant may be raised.
var limitChange = regexp.MustCompile(`^- \./fencedlock\.MaxResources: value changed from (\d+) to (\d+)$`)

func isRaisedLimit(change string) bool {
	m := limitChange.FindStringSubmatch(change)
	if m == nil {
		return false
	}
	from, errFrom := strconv.Atoi(m[1])
	to, errTo := strconv.Atoi(m[2])
	return errFrom == nil && errTo == nil && to > from
}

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
	changes := strings.Split(run(t, ".", string(a), "-m", "-incompatible", oldAPI, newAPI), "\n")
	return strings.Join(slices.DeleteFunc(changes, isRaisedLimit), "\n")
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

func TestAPIIsCompatibleWithEachRelease(t *testing.T) {
	tool := apidiff(run(t, ".", "go", "tool", "-n", "apidiff"))
	// With -trimpath, all checkouts share the build cache.
	t.Setenv("GOFLAGS", run(t, ".", "go", "env", "GOFLAGS")+" -trimpath")
	today := make(map[string]string)
	for _, r := range releases {
		for _, sub := range r.modules(t) {
			if today[sub] == "" {
				today[sub] = tool.export(t, root, sub)
			}
		}
	}
	eachRelease(t, "go.mod", func(t *testing.T, r release) {
		t.Helper()
		dir := t.TempDir() // a private clone, because this test changes files
		r.cloneTo(t, dir)
		for _, sub := range r.modules(t) {
			// To prove that the check can fail, add a function to the old API. Its removal must be
			// the only incompatible change.
			pkg := sub
			if sub == "." {
				pkg = "migrations"
			}
			writeFile(t, dir, pkg+"/extra.go", "package "+path.Base(pkg)+"\n\nfunc Extra() {}\n")
			got := tool.breaks(t, tool.export(t, dir, sub), today[sub])
			if !regexp.MustCompile(`^- (\./migrations\.)?Extra: removed$`).MatchString(got) {
				t.Errorf("module %s: want no incompatible change but the test's own Extra, got:\n%s", sub, got)
			}
		}
	})
}

func TestOnlyAHigherMaxResourcesIsCompatible(t *testing.T) {
	for change, want := range map[string]bool{
		"- ./fencedlock.MaxResources: value changed from 1000 to 10000":   true,
		"- ./fencedlock.MaxResources: value changed from 1000 to 999":     false,
		"- ./fencedlock.MaxResources: value changed from 1000 to 10000.5": false,
		"- ./fencedlock.MaxResources: changed from untyped int to int":    false,
		"- ./fencedlock.MaxResources: removed":                            false,
		"- ./fencedlock.MaxLabel: value changed from 1000 to 10000":       false,
		"- ./fencedstore.MaxResources: value changed from 1000 to 10000":  false,
	} {
		if got := isRaisedLimit(change); got != want {
			t.Errorf("%s: got %v, want %v", change, got, want)
		}
	}
}
