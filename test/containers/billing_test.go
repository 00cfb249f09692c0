package containers_test

import (
	"bytes"
	"context"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/test/containers"
)

func TestContainerBillingIsRightOnlyWithAFence(t *testing.T) {
	t.Parallel()
	redis, postgres := containers.NewRedis(t), containers.NewPostgres(t)
	bin := filepath.Join(t.TempDir(), "billing")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../..", "-o", bin, "./examples/billing").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, c := range []struct {
		name string
		args []string
		code int
		says string
	}{
		{"safe", nil, 0, "12 accounts, 12 invoices, 0 duplicates, 1 stale writes refused"},
		{"unsafe", []string{"-unsafe"}, 3, " duplicates, 0 stale writes refused"},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			defer cancel()
			args := append([]string{"-redis", "redis://" + redis.DirectAddr(), "-postgres", postgres.DirectURL("postgres")}, c.args...)
			cmd := exec.CommandContext(ctx, bin, args...)
			var out bytes.Buffer
			cmd.Stdout, cmd.Stderr = &out, &out
			_ = cmd.Run() // the exit code is checked below
			if got := cmd.ProcessState.ExitCode(); got != c.code || !strings.HasSuffix(out.String(), c.says+"\n") {
				t.Errorf("exit code %d, want %d and %q\n%s", got, c.code, c.says, &out)
			}
		})
	}
}
