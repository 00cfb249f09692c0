package conventions_test

import (
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// forTestsOnly lists the test-only packages outside internal/testenv.
var forTestsOnly = []string{"backendtest", "pgtest", "s3test", "unsafedesigns"}

func isProduct(dir string) bool {
	for _, other := range []string{"examples", "internal/testenv", "test"} {
		if within(dir, other) {
			return false
		}
	}
	return !slices.Contains(forTestsOnly, path.Base(dir))
}

func mappedPackages(t *testing.T) (dirs []string) {
	t.Helper()
	_, section, _ := strings.Cut(text(t, "ARCHITECTURE.md"), "\n## Packages\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, m := range regexp.MustCompile(`\]\(([\w/]+)\)`).FindAllStringSubmatch(section, -1) {
		dirs = append(dirs, m[1])
	}
	return dirs
}

func TestArchitectureListsEveryPackageAboveItsImports(t *testing.T) {
	t.Parallel()
	g := graph(t)
	mapped := mappedPackages(t)
	for _, importPath := range ours(g) {
		dir, isBelowRoot := strings.CutPrefix(importPath, module+"/")
		if !isBelowRoot || !isProduct(dir) {
			continue
		}
		position := slices.Index(mapped, dir)
		if position < 0 {
			t.Errorf("ARCHITECTURE.md does not list %s", dir)
			continue
		}
		for _, dep := range g[importPath].Imports {
			if slices.Contains(mapped[:position], strings.TrimPrefix(dep, module+"/")) {
				t.Errorf("%s imports %s, which ARCHITECTURE.md lists above it", dir, dep)
			}
		}
	}
}

func TestArchitectureListsEveryContribModule(t *testing.T) {
	t.Parallel()
	mapped := mappedPackages(t)
	for _, file := range filesWith(t, ".mod") {
		if dir := path.Dir(file); within(dir, "contrib") && !slices.Contains(mapped, dir) {
			t.Errorf("ARCHITECTURE.md does not list %s", dir)
		}
	}
}
