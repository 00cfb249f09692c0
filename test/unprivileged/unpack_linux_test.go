package unprivileged_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

var allPackages = []string{"mariadb-client", "mariadb-server-core", "pgbouncer", "postgresql", "redis-server"}

func wantUnpacked(t *testing.T, u *user, want ...string) string {
	t.Helper()
	folders, messages := u.install(t)
	var offered []string
	for _, folder := range folders {
		offered = append(offered, filepath.Base(filepath.Dir(folder)))
	}
	slices.Sort(offered)
	if !slices.Equal(offered, want) {
		t.Fatalf("got the packages %q, want %q:\n%s", offered, want, messages)
	}
	return messages
}

func allPackagesBut(name string) []string {
	return slices.DeleteFunc(slices.Clone(allPackages), func(other string) bool { return other == name })
}

func (u *user) cached(path string) string {
	return filepath.Join(u.home, ".cache/fenced-testenv/packages", path)
}

func wantInCache(t *testing.T, u *user, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(u.cached(""))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	if !slices.Equal(names, want) {
		t.Errorf("the cache has %q, want %q", names, want)
	}
}

func TestMissingPackagesAreUnpackedOnce(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	m := newMirror(t, u)
	wantUnpacked(t, u, allPackages...)
	wantInCache(t, u, allPackages...)
	if _, err := os.Stat(filepath.Join(u.home, "hook")); err == nil {
		t.Error("apt has run a hook of the machine")
	}

	for _, program := range []string{"redis-server/wrappers/redis-server", "postgresql/wrappers/pg_basebackup"} {
		output, err := u.command(t, "env", "-i", u.cached(program), "two words").CombinedOutput()
		if want := "library\n[two words]\n"; err != nil || string(output) != want {
			t.Errorf("%s in an empty environment: got %q and %v, want %q", program, output, err, want)
		}
	}

	before := m.requests.Load()
	messages := wantUnpacked(t, u, allPackages...)
	if n := m.requests.Load() - before; n != 0 || messages != "" {
		t.Errorf("the second run has sent %d requests and said %q, want none and nothing", n, messages)
	}
}

func TestLocalServerAndKnobsComeBeforeUnpackedPackages(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u)
	wantUnpacked(t, u, allPackages...)

	bin := filepath.Join(u.home, "bin")
	run(t, "install", "-D", "/bin/true", filepath.Join(bin, "redis-server"))
	folders, err := u.command(t, "env", "PATH="+bin+":"+systemPath, "./install.sh").Output()
	if err != nil || strings.Contains(string(folders), "redis-server") || !strings.Contains(string(folders), "postgresql") {
		t.Errorf("with a local Redis: got %v and the folders %q, want all but that of Redis", err, folders)
	}

	u.env = append(u.env, "FENCED_TEST_POSTGRES_BIN=/given", "FENCED_TEST_MYSQL_BIN=/given", "FENCED_TEST_PGBOUNCER=/given")
	wantUnpacked(t, u, "mariadb-client", "redis-server")
	u.env = append(u.env, "FENCED_TEST_POSTGRES_BIN=", "FENCED_TEST_POSTGRES_URL=postgres://127.0.0.1/given")
	wantUnpacked(t, u, "mariadb-client", "redis-server")
	u.env = append(u.env, "FENCED_TEST_MODE=docker")
	wantUnpacked(t, u)
}

func TestFailedDownloadIsExplainedAndRepeated(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	m := newMirror(t, u)
	m.refused.Store("/redis-tools.deb")
	messages := wantUnpacked(t, u, allPackagesBut("redis-server")...)
	if !strings.Contains(messages, "404") || !strings.Contains(messages, "redis-server could not be unpacked") {
		t.Errorf("got %q, want the package and the reason", messages)
	}
	wantInCache(t, u, allPackagesBut("redis-server")...)

	m.refused.Store("")
	wantUnpacked(t, u, allPackages...)
}

func TestUnreachableMirrorIsExplained(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u).Close()
	if messages := wantUnpacked(t, u); !strings.Contains(messages, "Connection refused") || strings.Contains(messages, "No packages") {
		t.Errorf("got %q, want the reason, and no error of apt-cache", messages)
	}
	wantInCache(t, u)
}

func TestInterruptedDownloadLeavesNothing(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	m := newMirror(t, u)
	m.stalled.Store("/redis-tools.deb")
	install := testenv.Start(t, u.command(t, "./install.sh"))
	testenv.Eventually(t, patience, "the download stalls", m.hasStalled.Load)
	if err := syscall.Kill(-install.Pid(), syscall.SIGINT); err != nil { // as Ctrl-C does
		t.Fatal(err)
	}
	if err := install.Wait(t, patience); err == nil {
		t.Errorf("the script has gone on after the interrupt:\n%s", install.Output())
	}
	wantInCache(t, u)

	m.stalled.Store("")
	wantUnpacked(t, u, allPackages...)
}

func TestPackageThatHasStoppedWorkingIsUnpackedAgain(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u)
	wantUnpacked(t, u, allPackages...)
	run(t, "rm", "-r", u.cached("redis-server/usr/lib"))
	wantUnpacked(t, u, allPackages...)
	if output, err := u.command(t, u.cached("redis-server/wrappers/redis-server")).CombinedOutput(); err != nil {
		t.Errorf("redis-server: %v: %s", err, output)
	}
}

// The installed Postgres client is newer than the mirror's, so apt silently downloads no client.
// install.sh must report that, and must not unpack Postgres.
func TestPackageWithAMissingPartIsNotUnpacked(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u, "INSTALLED_CLIENT=15.9")
	messages := wantUnpacked(t, u, allPackagesBut("postgresql")...)
	if want := "apt cannot fetch postgresql-client-15"; !strings.Contains(messages, want) {
		t.Errorf("got %q, want %q", messages, want)
	}
}

// Two runs of install.sh unpack the same package. The slower run must use the faster run's copy.
func TestRunUsesTheFolderOfAQuickerRun(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u)
	// This stub of mv plays the faster run: it creates the destination just before the real move.
	stub := filepath.Join(u.home, "mv")
	if err := os.WriteFile(stub, []byte("#!/bin/sh\ncp -a \"$@\" && exec /bin/mv \"$@\"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, "chmod", "755", stub)
	u.env = append(u.env, "PATH="+u.home+":"+systemPath)
	wantUnpacked(t, u, allPackages...)
	wantInCache(t, u, allPackages...)
}

// An outdated Redis from apt would make the tests fail. install.sh must leave it out, so that the
// tests can fall back to Docker.
func TestServerThatIsTooOldIsNotUnpacked(t *testing.T) {
	t.Parallel()
	u := newUser(t)
	newMirror(t, u, "REDIS_VERSION=5:6.0.16-1")
	messages := wantUnpacked(t, u, allPackagesBut("redis-server")...)
	if want := "apt has redis-server 5:6.0.16-1, but the tests need 7 or newer"; !strings.Contains(messages, want) {
		t.Errorf("got %q, want %q", messages, want)
	}
}
