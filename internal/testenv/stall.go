package testenv

import (
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

const (
	childEnv    = "FENCED_TEST_CHILD_ARGS"
	stalledLine = "testenv: stalled\n"
)

// StopChild runs the current top-level test again in a child process, where [ChildArgs] returns
// args. It stops the child with SIGSTOP once that calls [Stall]. resume lets the child finish, and
// fails the test if the child's test fails.
func StopChild(tb testing.TB, args ...string) (resume func()) {
	tb.Helper()
	name, _, _ := strings.Cut(tb.Name(), "/")
	cmd := exec.CommandContext(tb.Context(), os.Args[0], "-test.run=^"+name+"$")
	cmd.Env = append(os.Environ(), childEnv+"="+strings.Join(args, "\n"))
	stdin, wake := Pipe(tb)
	cmd.Stdin = stdin
	p := Start(tb, cmd)
	if !poll(time.Minute, func() bool { return strings.Contains(p.Output(), stalledLine) || !p.running() }) || !p.running() {
		tb.Fatalf("testenv: the child did not stall: %s", p.Output())
	}
	p.Pause(tb)
	return func() {
		tb.Helper()
		p.Resume(tb)
		_ = wake.Close()
		if err := p.Wait(tb, time.Minute); err != nil {
			tb.Fatalf("testenv: child: %v\n%s", err, p.Output())
		}
	}
}

// ChildArgs returns the arguments of [StopChild] in its child, and nil in other processes.
func ChildArgs() []string {
	if args, ok := os.LookupEnv(childEnv); ok {
		return strings.Split(args, "\n")
	}
	return nil
}

// Stall blocks a child of [StopChild] until it has been stopped and resumed.
func Stall() {
	_, _ = os.Stdout.WriteString(stalledLine)
	_, _ = io.Copy(io.Discard, os.Stdin)
}
