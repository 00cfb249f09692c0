package testenv

import (
	"io"
	"os"
	"strings"
	"testing"
	"time"
)

// Verdict is the result of a test, as go test prints it.
type Verdict string

// The verdicts.
const (
	Pass Verdict = "PASS"
	Skip Verdict = "SKIP"
	Fail Verdict = "FAIL"
)

// testWithin bounds a test in a child process, which may start servers.
const testWithin = readyWithin + time.Minute

// StartTest starts one top-level test of this binary in a child process, with env added to
// the environment.
func StartTest(tb testing.TB, name string, env ...string) *Process {
	tb.Helper()
	return Start(tb, selfCommand(tb, env, "-test.run=^"+name+"$", "-test.v"))
}

// RunTest is like [StartTest], but waits for the test to finish. It returns the verdict, and the
// child's output in the format of go test -v.
func RunTest(tb testing.TB, name string, env ...string) (verdict Verdict, output string) {
	tb.Helper()
	p := StartTest(tb, name, env...)
	err := p.Wait(tb, testWithin)
	output = p.Output()
	for _, verdict := range []Verdict{Pass, Skip, Fail} {
		if !strings.Contains(output, "--- "+string(verdict)+": "+name+" (") {
			continue
		}
		if (err != nil) != (verdict == Fail) {
			tb.Errorf("testenv: %s says %s, but its exit code is %d: %s", name, verdict, p.ExitCode(), output)
		}
		return verdict, output
	}
	tb.Fatalf("testenv: %s has no verdict: %s", name, output)
	return "", ""
}

const (
	childEnv    = "FENCED_TEST_CHILD_ARGS"
	stalledLine = "testenv: stalled\n"
)

// StopChild reruns the current top-level test in a child process, in which [ChildArgs] returns
// args. It waits until the child calls [Stall], and then suspends the child with SIGSTOP. Unlike a
// [Role], the child can use the closures that the test defines.
//
// The returned function resumes the child and waits for it to exit. If the test fails in the child,
// it also fails in the parent.
func StopChild(tb testing.TB, args ...string) (resume func()) {
	tb.Helper()
	name, _, _ := strings.Cut(tb.Name(), "/")
	cmd := selfCommand(tb, []string{childEnv + "=" + strings.Join(args, "\n")}, "-test.run=^"+name+"$")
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

// ChildArgs returns the args passed to [StopChild] if StopChild started the current process.
// Otherwise it returns nil.
func ChildArgs() []string {
	if args, ok := os.LookupEnv(childEnv); ok {
		return strings.Split(args, "\n")
	}
	return nil
}

// Stall marks the point at which [StopChild] suspends its child process. The child calls Stall,
// which blocks until the parent calls resume.
func Stall() {
	_, _ = os.Stdout.WriteString(stalledLine)
	_, _ = io.Copy(io.Discard, os.Stdin)
}
