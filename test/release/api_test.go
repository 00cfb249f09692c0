package release_test

import (
	"path/filepath"
	"strings"
	"testing"
)

// incompatibleChanges returns what apidiff finds between the module in oldDir and the
// working tree. apidiff exits with 0 either way.
func incompatibleChanges(t *testing.T, oldDir string) string {
	t.Helper()
	apidiff := run(t, ".", "go", "tool", "-n", "apidiff")
	oldAPI := filepath.Join(t.TempDir(), "api")
	run(t, oldDir, apidiff, "-m", "-w", oldAPI, module)
	return run(t, root, apidiff, "-m", "-incompatible", oldAPI, module)
}

func TestAPIIsCompatibleWithTheRelease(t *testing.T) {
	dir := checkoutRelease(t)
	if changes := incompatibleChanges(t, dir); changes != "" {
		t.Errorf("incompatible changes:\n%s", changes)
	}

	// The check must be able to fail.
	writeFile(t, dir, "migrations/extra.go", "package migrations\n\nfunc Extra() {}\n")
	if changes := incompatibleChanges(t, dir); !strings.Contains(changes, "Extra: removed") {
		t.Errorf("a removed function is reported as %q", changes)
	}
}

func TestReleasedTestdataIsFrozen(t *testing.T) {
	for _, dir := range []string{"fencedlock/testdata/v1", "fencedstore/postgres/testdata/v1"} {
		if diff := run(t, root, "git", "diff", released, "--", dir); diff != "" {
			t.Errorf("%s differs from the release:\n%s", dir, diff)
		}
	}
}
