package faults_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// buildDir is the temporary directory for the fenced binary, shared by all tests.
var buildDir string

var buildCommand = sync.OnceValues(func() (string, error) {
	path := filepath.Join(buildDir, "fenced")
	out, err := exec.CommandContext(context.Background(), "go", "build", "-C", "../..", "-o", path, "./cmd/fenced").CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("building fenced: %w: %s", err, out)
	}
	return path, nil
})

// command runs the fenced binary with the flags that point it at a test's servers.
type command struct {
	path  string
	flags []string
}

func newCommand(t *testing.T, flags ...string) command {
	t.Helper()
	path, err := buildCommand()
	if err != nil {
		t.Fatal(err)
	}
	return command{path, flags}
}

func (c command) run(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.path, slices.Concat(c.flags, args)...)
	cmd.Env = []string{} // ignore the developer's environment, which may point to other servers
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("fenced %s: %w: %s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out), nil
}

func (c command) release(ctx context.Context, name string) error {
	out, err := c.run(ctx, "status", name, "--json")
	if err != nil {
		return err
	}
	var status struct {
		Fence json.Number `json:"fence"`
	}
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return err
	}
	if status.Fence == "" {
		return fmt.Errorf("nobody holds %s", name)
	}
	_, err = c.run(ctx, "release", name, "--fence", status.Fence.String(), "--yes")
	return err
}

// repeatUntilDone retries action until it succeeds. An operator's command can fail while workers
// run, for example because the lock's holder has just changed.
func repeatUntilDone(t *testing.T, action func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for {
		err := action(ctx)
		if err == nil {
			return
		}
		t.Logf("trying again: %v", err)
		if !rest(ctx, 100*time.Millisecond) {
			t.Fatalf("no success within %v", patience)
		}
	}
}
