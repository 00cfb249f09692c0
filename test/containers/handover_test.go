package containers_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/test/containers"
)

const root = "../.."

// withoutLocalServers runs a program in dir, with the local Redis and Postgres hidden from it.
func withoutLocalServers(t *testing.T, dir string, env []string, args ...string) (output string, _ error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = dir
	cmd.Env = slices.Concat(os.Environ(), []string{
		"FENCED_TEST_REDIS_SERVER=/nowhere", "FENCED_TEST_POSTGRES_BIN=/nowhere",
		"FENCED_TEST_REDIS_URL=", "FENCED_TEST_POSTGRES_URL=", "FENCED_TEST_MODE=", "FENCED_TEST_REQUIRE=",
	}, env)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func goTest(args ...string) []string {
	if testenv.Race() {
		args = append(args, "-race")
	}
	return append([]string{"go", "test"}, args...)
}

func passedTests(events string) (names []string) {
	for line := range strings.Lines(events) {
		var event struct{ Action, Test string }
		if json.Unmarshal([]byte(line), &event) == nil && event.Action == "pass" && event.Test != "" && !strings.Contains(event.Test, "/") {
			names = append(names, event.Test)
		}
	}
	slices.Sort(names)
	return names
}

func TestPlainGoTestRunsTheIntegrationTestOnContainers(t *testing.T) {
	containers.NewRedis(t) // skips the test if containers are unavailable
	list, err := withoutLocalServers(t, root, []string{"FENCED_TEST_MODE=local"}, goTest("-list", ".", ".")...)
	all, _, _ := strings.Cut(list, "\nok ")
	want := slices.Sorted(strings.FieldsSeq(all))
	if err != nil || len(want) < 15 {
		t.Fatalf("got %v and the tests %q, want at least 15", err, want)
	}

	events, err := withoutLocalServers(t, root, nil, goTest("-json", ".")...)
	if got := passedTests(events); err != nil || !slices.Equal(got, want) {
		t.Errorf("got error %v and the passed tests %q, want no error and %q:\n%s", err, got, want, events)
	}

	const one = "TestRecipeForAStaleHolderIsRefused"
	events, err = withoutLocalServers(t, root, nil, goTest("-json", "-run", one, ".")...)
	if got := passedTests(events); err != nil || !slices.Equal(got, []string{one}) {
		t.Errorf("with -run: got error %v and the passed tests %q, want no error and only %s:\n%s", err, got, one, events)
	}
}

func TestIntegrationTestSaysWhyItHasNoContainer(t *testing.T) {
	containers.NewRedis(t) // skips the test if containers are unavailable
	binary := filepath.Join(t.TempDir(), "fenced.test")
	if output, err := withoutLocalServers(t, root, nil, goTest("-c", "-o", binary, ".")...); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	const noGo = "GOFLAGS=-nothing-may-be-built"
	for says, c := range map[string]struct {
		dir string
		env []string
	}{
		"no Docker engine answers":        {root, []string{noGo, "DOCKER_HOST=unix:///nowhere/docker.sock"}},
		`"docker": executable file not`:   {root, []string{"PATH=/nowhere"}},
		"no image fenced-test/none:local": {root, []string{noGo, "FENCED_TEST_POSTGRES_IMAGE=fenced-test/none:local", "FENCED_TEST_NO_PULL=1"}},
		"only a clone":                    {t.TempDir(), nil},
		"module test cannot be built":     {root, []string{"GOMODCACHE=" + t.TempDir(), "GOPROXY=off"}},
	} {
		output, err := withoutLocalServers(t, c.dir, c.env, binary, "-test.v")
		if skipped := strings.Count(output, "--- SKIP"); err != nil || skipped < 14 || strings.Count(output, says) < skipped {
			t.Errorf("got %v, want skips that say %q:\n%s", err, says, output)
		}
		for _, required := range []string{"all", "docker", "redis"} {
			output, err = withoutLocalServers(t, c.dir, append(c.env, "FENCED_TEST_REQUIRE="+required), binary)
			if err == nil || !strings.Contains(output, says) {
				t.Errorf("%s is required: got %v, want a failure that says %q:\n%s", required, err, says, output)
			}
		}
	}
}

// If "go test" cached the skip, the tests would stay skipped after the user starts Docker.
func TestSkipForWantOfAContainerIsNotCached(t *testing.T) {
	for range 2 {
		output, err := withoutLocalServers(t, root, []string{"DOCKER_HOST=unix:///nowhere/docker.sock"}, goTest(".")...)
		if err != nil || strings.Contains(output, "(cached)") {
			t.Errorf("got error %v, want no error and no cached result: %s", err, output)
		}
	}
}
