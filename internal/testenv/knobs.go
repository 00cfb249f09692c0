package testenv

import (
	"errors"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// Allowed reports whether FENCED_TEST_MODE allows the [Provider] with the given name.
func Allowed(provider string) bool {
	mode := os.Getenv("FENCED_TEST_MODE")
	return mode == "" || mode == "auto" || mode == provider
}

// checkMode fails a test on a mode that does not exist, which would otherwise
// skip everything.
func checkMode(tb testing.TB) {
	tb.Helper()
	mode := os.Getenv("FENCED_TEST_MODE")
	if !slices.Contains([]string{"", "auto", "url", "docker", "local"}, mode) {
		tb.Fatalf("testenv: FENCED_TEST_MODE=%s: want auto, url, docker or local", mode)
	}
}

// Soak returns how long a stress test should run: the duration in FENCED_TEST_SOAK, or short if the
// variable is not set.
func Soak(tb testing.TB, short time.Duration) time.Duration {
	tb.Helper()
	soak := os.Getenv("FENCED_TEST_SOAK")
	if soak == "" {
		return short
	}
	d, err := time.ParseDuration(soak)
	if err != nil {
		tb.Fatalf("testenv: FENCED_TEST_SOAK: %v", err)
	}
	return d
}

// Full says whether FENCED_TEST_FULL asks for all variants and for inputs of full size.
// make test-full sets it for every suite.
func Full() bool { return os.Getenv("FENCED_TEST_FULL") != "" }

// SkipUnlessFull skips a slow variant of a test unless [Full] is true.
func SkipUnlessFull(tb testing.TB) {
	tb.Helper()
	if !Full() {
		tb.Skip("a slow variant: set FENCED_TEST_FULL, or run make test-full")
	}
}

// SkipIfShort skips a slow test under go test -short, as make test runs it.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("a slow test: run without -short, or make test SUITES=packages")
	}
}

// Required reports whether a test must fail, rather than be skipped, if service is unavailable. A
// service is required if the comma-separated list in FENCED_TEST_REQUIRE contains its name or
// "all". However, "all" does not include "docker" if FENCED_TEST_MODE excludes Docker.
func Required(service string) bool {
	names := strings.Split(os.Getenv("FENCED_TEST_REQUIRE"), ",")
	if slices.Contains(names, service) {
		return true
	}
	return slices.Contains(names, "all") && (service != "docker" || Allowed("docker"))
}

// Missing skips the test because service is unavailable, or fails the test if the service is
// [Required]. The message gives why as the reason, and says how to get the service.
func Missing(tb testing.TB, service, why string) {
	tb.Helper()
	missingWithRemedy(tb, service, why, remedy(service))
}

// missingWithRemedy is [Missing] for a case that the service's usual remedy does not fix.
// test/report.awk reads the message, which must be one line.
func missingWithRemedy(tb testing.TB, service, why, remedy string) {
	tb.Helper()
	msg := "testenv: no " + service + ": " + strings.ReplaceAll(why, "\n", " ") + "; " + remedy
	if Required(service) {
		tb.Fatal(msg + " (FENCED_TEST_REQUIRE does not let it be skipped)")
	}
	tb.Skip(msg)
}

// remedy says how to get a service. The text has no semicolon, and the last line of make test
// repeats it up to the first comma.
func remedy(service string) string {
	switch service {
	case "redis":
		return install("redis-server", "redis") + ", or set FENCED_TEST_REDIS_SERVER"
	case "postgres":
		return install("postgresql", "postgresql@18") + ", or set FENCED_TEST_POSTGRES_BIN"
	case "mysql":
		return install("mariadb-server-core", "mariadb") + ", or set FENCED_TEST_MYSQL_BIN"
	case "s3":
		return "install versitygw with internal/testenv/install.sh, or set FENCED_TEST_S3_SERVER"
	case "pgbouncer":
		return install("pgbouncer", "pgbouncer") + ", or set FENCED_TEST_PGBOUNCER"
	case "docker":
		return "install and start Docker, for which test/containers/images/build.sh makes the images without a registry"
	case "nginx", "etcd", "zookeeper", "promtool", "prometheus", "pushgateway":
		return "install " + service + " with internal/testenv/install.sh services"
	case "disk":
		return "be root on Linux, where file systems can be mounted"
	case "namespaces":
		return "be root on Linux, where unshare can make namespaces"
	case "process":
		return "use Linux or another Unix, where processes can be paused"
	case "clock":
		return "install gcc and libc6-dev on Linux"
	default:
		return "install " + service
	}
}

// remedyFor is like remedy, but for an error of the providers. It also advises a URL if the test
// could have used the server of a URL.
func remedyFor(service string, err error) string {
	if errors.Is(err, errURLNotSet) {
		return remedy(service) + " or FENCED_TEST_" + strings.ToUpper(service) + "_URL"
	}
	return remedy(service)
}

// install names a package of Debian, or on macOS of Homebrew.
func install(debian, homebrew string) string {
	if runtime.GOOS == "darwin" {
		return "brew install " + homebrew
	}
	return "install " + debian
}
