// Package release_test checks what users of a release rely on: its API still compiles, its
// data still opens, and the module installs without changing their other dependencies.
package release_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	module = "github.com/fenced-go/fenced"
	root   = "../.."
	// released is the commit of the first release. A shallow clone does not have it.
	released = "e5cb35d5b1c949ccb6194d1e372a13d9eedd9f3f"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// run runs a program in dir and returns its standard output. A failure ends the test.
func run(t *testing.T, dir, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// checkoutRelease returns a temporary folder with the files of the release.
func checkoutRelease(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	run(t, root, "git", "clone", "--quiet", "--no-checkout", ".", dir)
	run(t, dir, "git", "checkout", "--quiet", released)
	return dir
}

func absRoot(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs(root)
	check(t, err)
	return dir
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
