package runbook_test

import (
	"bufio"
	"errors"
	"os/exec"
	"testing"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

// The test takes on the environment of a real job, so it is not parallel.
func TestJobThatLocksItsOwnRunHasItsRow(t *testing.T) {
	server := testenv.NewRedis(t)
	run := exec.CommandContext(t.Context(), buildCommand(t), "run", "billing", "--redis", server.Addr(), "--", "sh", "-c", "printenv FENCED_FENCES; cat")
	stdin, err := run.StdinPipe()
	must(t, err)
	stdout, err := run.StdoutPipe()
	must(t, err)
	must(t, run.Start())
	defer func() { must(t, errors.Join(stdin.Close(), run.Wait())) }()
	fences, err := bufio.NewReader(stdout).ReadString('\n')
	must(t, err)
	t.Setenv("FENCED_FENCES", fences)

	rdb := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer func() { _ = rdb.Close() }()
	locker, err := fencedlock.New(rdb, nil)
	must(t, err)
	defer func() { _ = locker.Close() }()
	_, err = locker.TryAcquire(t.Context(), "billing", nil)
	if !errors.Is(err, fencedlock.ErrReentrant) {
		t.Fatalf("got %v, want ErrReentrant", err)
	}
	wantSection(t, err.Error(), "command.md#cron", nil)
}
