package fenced_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// This module must not depend on testcontainers-go. So if a server is not installed locally,
// TestMain rebuilds these tests in the nested module test/, and runs that binary. In that build,
// test/containers/overlay.json replaces this file with one that imports testcontainers-go.

// runOnContainers runs the tests on containers if a server is not installed locally, and then
// exits. If that is impossible it returns, and the tests that need the server report why.
func runOnContainers() {
	lacking := testenv.Lacking()
	if len(lacking) == 0 || !testenv.Allowed("docker") {
		return
	}
	flag.Parse()
	// Turn off the test log, so that "go test" does not cache a result that depends on Docker.
	_ = flag.Set("test.testlogfile", "")

	code, err := buildAndRun(context.Background(), lacking)
	if err == nil {
		os.Exit(code)
	}
	_, _ = fmt.Fprintf(os.Stderr, "There is no local %s, and no container: %v\n", strings.Join(lacking, " or "), err)
	if testenv.Required("docker") {
		os.Exit(1)
	}
	testenv.Register(noContainers{fmt.Errorf("%w: %w", testenv.ErrUnavailable, err)})
}

// buildAndRun builds the tests with container support, runs them, and returns their exit code.
func buildAndRun(ctx context.Context, services []string) (code int, _ error) {
	if _, err := os.Stat("test/go.mod"); err != nil {
		return 0, errors.New("testcontainers-go is in the module test, which only a clone of the repository has")
	}
	if err := run(ctx, 5*time.Second, "docker", "version", "-f", "{{.Server.Version}}"); err != nil {
		return 0, fmt.Errorf("no Docker engine answers: %w", err)
	}
	for _, service := range services {
		if err := getImage(ctx, service); err != nil {
			return 0, err
		}
	}
	dir, err := os.MkdirTemp("", "fenced-integration-")
	if err != nil {
		return 0, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	binary := filepath.Join(dir, "fenced.test")
	if err := build(ctx, binary); err != nil {
		return 0, fmt.Errorf("the module test cannot be built: %w", err)
	}

	tests := exec.CommandContext(ctx, binary, append(os.Args[1:], "-test.testlogfile=")...)
	tests.Stdout = os.Stdout
	tests.Stderr = os.Stderr
	err = tests.Run()
	if tests.ProcessState == nil {
		return 0, err
	}
	return tests.ProcessState.ExitCode(), nil
}

func build(ctx context.Context, binary string) error {
	args := []string{"test", "-C", "test", "-c", "-o", binary, "-vet=off", "-overlay", "containers/overlay.json"}
	if testenv.Race() {
		args = append(args, "-race")
	}
	if mode := testing.CoverMode(); mode != "" {
		args = append(args, "-covermode", mode)
	}
	return run(ctx, 10*time.Minute, "go", append(args, "github.com/fenced-go/fenced")...)
}

func getImage(ctx context.Context, service string) error {
	has := func(image string) bool { return run(ctx, time.Minute, "docker", "image", "inspect", image) == nil }
	image := testenv.Image(service, has)
	// A machine with locally built images may have no registry from which to pull Ryuk, the cleanup
	// container of testcontainers.
	if image == testenv.BuiltImage(service) {
		_ = os.Setenv("TESTCONTAINERS_RYUK_DISABLED", cmp.Or(os.Getenv("TESTCONTAINERS_RYUK_DISABLED"), "true"))
	}
	if has(image) {
		return nil
	}
	err := errors.New("FENCED_TEST_NO_PULL is set")
	if os.Getenv("FENCED_TEST_NO_PULL") == "" {
		err = run(ctx, 5*time.Minute, "docker", "pull", "-q", image)
	}
	if err != nil {
		return fmt.Errorf("no image %s (%w), and test/containers/images/build.sh has made none", image, err)
	}
	return nil
}

// run runs a program. Its error has the last line that the program has printed.
func run(ctx context.Context, within time.Duration, program string, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = append(os.Environ(), "GOWORK=off") // a user's go.work would not list test/
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	output = bytes.TrimSpace(output)
	if err == nil || len(output) == 0 {
		return cmp.Or(ctx.Err(), err)
	}
	return fmt.Errorf("%w: %s", err, output[bytes.LastIndexByte(output, '\n')+1:])
}

// noContainers is a server provider that always fails, with the reason why Docker is unusable.
type noContainers struct{ why error }

func (noContainers) Name() string                                { return "docker" }
func (n noContainers) Redis([]string) (testenv.Server, error)    { return nil, n.why }
func (n noContainers) Postgres([]string) (testenv.Server, error) { return nil, n.why }
