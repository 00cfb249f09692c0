package testenv_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// state returns the state letter from /proc/PID/stat, or "" if the process is gone.
func state(pid int) string {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return ""
	}
	_, rest, _ := strings.Cut(string(b), ") ")
	return rest[:1]
}

func gone(pid int) bool { s := state(pid); return s == "" || s == "Z" }

// family starts a shell whose child has its own session, like a Postgres backend. It returns the
// shell, and the PIDs of both.
func family(t *testing.T) (*testenv.Process, []int) {
	t.Helper()
	p := testenv.Start(t, exec.CommandContext(t.Context(), "sh", "-c", "setsid sleep 600 & echo $!; wait"))
	testenv.Eventually(t, soon, "the shell prints its child", func() bool { return strings.Contains(p.Output(), "\n") })
	child, err := strconv.Atoi(strings.TrimSpace(p.Output()))
	if err != nil {
		t.Fatal(err)
	}
	return p, []int{p.Pid(), child}
}

func TestPauseStopsTheWholeTree(t *testing.T) {
	t.Parallel()
	p, pids := family(t)
	for range 3 {
		p.Pause(t)
		for _, pid := range pids {
			testenv.Eventually(t, soon, "stopped", func() bool { return state(pid) == "T" })
		}
		p.Resume(t)
		for _, pid := range pids {
			testenv.Eventually(t, soon, "running", func() bool { return state(pid) == "S" })
		}
	}
}

func TestKillEndsTheWholeTreeEvenPaused(t *testing.T) {
	t.Parallel()
	for _, paused := range []bool{false, true} {
		p, pids := family(t)
		if paused {
			p.Pause(t)
		}
		p.Kill(t)
		for _, pid := range pids {
			if !gone(pid) {
				t.Errorf("paused=%v: process %d is in state %s after Kill", paused, pid, state(pid))
			}
		}
		p.Kill(t) // killing twice is harmless
	}
}

func TestWaitReturnsHowAProcessEnded(t *testing.T) {
	t.Parallel()
	p := testenv.Start(t, exec.CommandContext(t.Context(), "sh", "-c", "echo out; echo err >&2; exit 3"))
	err := p.Wait(t, soon)
	if code := p.ExitCode(); err == nil || code != 3 {
		t.Errorf("got exit code %d, %v; want 3", code, err)
	}
	if got := p.Output(); got != "out\nerr\n" {
		t.Errorf("got output %q, want %q", got, "out\nerr\n")
	}
}

// TestServersOutlivedBy is a helper process: it starts servers, prints their PIDs, and waits to be
// killed.
func TestServersOutlivedBy(t *testing.T) {
	which := os.Getenv("TESTENV_HOLD_SERVERS")
	if which == "" {
		return
	}
	info, _ := testenv.NewRedis(t).Do(t, "INFO", "server").(string)
	pids := regexp.MustCompile(`process_id:(\d+)`).FindStringSubmatch(info)[1]
	if which == "all" {
		lines := testenv.NewPostgres(t).Do(t, "", "SELECT pg_read_file('postmaster.pid')")[0][0]
		pid, _, _ := strings.Cut(lines, "\n")
		pids += " " + pid
	}
	_, _ = fmt.Fprintf(os.Stdout, "\nservers: %s\n", pids)
	select {}
}

// holdServers starts a child process that runs servers, and returns their PIDs. It skips the test
// if the child finds no local server.
func holdServers(t *testing.T, env ...string) (child *testenv.Process, pids []string) {
	t.Helper()
	child = testenv.StartTest(t, "TestServersOutlivedBy", onlyKnobs(env...)...)
	report := regexp.MustCompile(`servers: (\d+(?: \d+)?)\n|testenv: no (\w+): |--- FAIL`)
	var found []string
	testenv.Eventually(t, readyWithin, "the child reports on its servers", func() bool {
		found = report.FindStringSubmatch(child.Output())
		return found != nil
	})
	servers, missing := found[1], found[2]
	if missing != "" {
		testenv.Missing(t, missing, "the test's child process needs a local server")
	}
	if servers == "" {
		t.Fatalf("the child has failed: %s", child.Output())
	}
	return child, strings.Fields(servers)
}

func TestServersEndWithAKilledTestBinary(t *testing.T) {
	t.Parallel()
	p, pids := holdServers(t, "TESTENV_HOLD_SERVERS=all")
	if len(pids) != 2 {
		t.Fatalf("got the process IDs %q, want those of Redis and Postgres", pids)
	}
	// Kill only the test binary, not its servers.
	if err := syscall.Kill(p.Pid(), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	for _, text := range pids {
		pid, _ := strconv.Atoi(text)
		testenv.Eventually(t, soon, "server "+text+" ends", func() bool { return gone(pid) })
	}
}
