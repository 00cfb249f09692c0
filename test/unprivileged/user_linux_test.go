// Package unprivileged_test checks what "make test" does for a user who is not root, and has no
// local servers.
package unprivileged_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

const (
	root       = "../.."
	systemPath = "/usr/bin:/bin"
	patience   = 2 * time.Minute
)

// user is the Unix user "nobody", with a temporary home directory and a copy of the scripts.
type user struct {
	home  string
	clone string
	env   []string
}

func newUser(t *testing.T) *user {
	t.Helper()
	if output, err := exec.CommandContext(t.Context(), "unshare", "--mount", "true").CombinedOutput(); err != nil {
		testenv.Missing(t, "namespaces", "unshare: "+err.Error()+": "+string(output))
	}
	dir := t.TempDir()
	u := &user{home: filepath.Join(dir, "nobody's home"), clone: filepath.Join(dir, "clone")}
	u.env = []string{"HOME=" + u.home, "PATH=" + systemPath, "FENCED_TEST_S3_SERVER=/nowhere"}
	run(t, "mkdir", u.home, u.clone)
	run(t, "cp", "-r", root+"/Makefile", root+"/internal", root+"/test", u.clone)
	run(t, "chmod", "-R", "a+rX", filepath.Dir(dir))
	run(t, "chown", "nobody", u.home)
	return u
}

func (u *user) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	script := filepath.Join(u.clone, "test/unprivileged/testdata/as-nobody.sh")
	cmd := exec.CommandContext(t.Context(), "unshare", append([]string{"--mount", script}, args...)...)
	cmd.Dir = filepath.Join(u.clone, "internal/testenv")
	cmd.Env = u.env
	return cmd
}

// install runs install.sh. It returns the directories that the script prints for PATH, and its
// stderr.
func (u *user) install(t *testing.T) (folders []string, messages string) {
	t.Helper()
	var stderr strings.Builder
	cmd := u.command(t, "./install.sh")
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		t.Fatalf("install.sh: %v\n%s", err, &stderr)
	}
	return strings.FieldsFunc(string(stdout), func(r rune) bool { return r == '\n' }), stderr.String()
}

func (u *user) runTestenv(t *testing.T, timeout time.Duration) string {
	t.Helper()
	binary := filepath.Join(u.clone, "testenv.test")
	run(t, "go", "test", "-C", root, "-c", "-o", binary, "./internal/testenv")
	if err := os.Chmod(binary, 0o755); err != nil {
		t.Fatal(err)
	}
	output, err := u.command(t, binary, "-test.short", "-test.v", "-test.timeout="+timeout.String()).CombinedOutput()
	if err != nil {
		t.Fatalf("the tests of internal/testenv: %v\n%s", err, output)
	}
	return string(output)
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if output, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", program, err, output)
	}
}

// The tests of internal/testenv must skip, not hang, if a server is missing. That includes tests in
// which only a child process needs the server.
func TestTestsSkipIfTheirServerIsMissing(t *testing.T) {
	output := newUser(t).runTestenv(t, 45*time.Second)
	for _, service := range []string{"redis", "postgres", "mysql"} {
		if !strings.Contains(output, "testenv: no "+service) {
			t.Errorf("no test has missed %s:\n%s", service, output)
		}
	}
}

func TestServersOfTheMachinesSourcesWorkUnpacked(t *testing.T) {
	testenv.SkipUnlessFull(t)
	u := newUser(t)
	folders, messages := u.install(t)
	u.env = append(u.env,
		"PATH="+strings.Join(append(folders, systemPath), ":"),
		"FENCED_TEST_REQUIRE=redis,postgres,mysql,pgbouncer")
	t.Log(messages)
	u.runTestenv(t, patience)
}
