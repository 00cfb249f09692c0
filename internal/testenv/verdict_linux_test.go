package testenv_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestLastLineOfARunGivesTheVerdict(t *testing.T) {
	t.Parallel()
	const incomplete = "INCOMPLETE, some tests did not run: "
	passed := events("TestPassed", "pass", "")
	slow := events("TestSlow", "skip", "a slow test: run without -short")
	noRedis := events("TestRedis", "skip", missingMessage("redis", "not found"))
	noMySQL := events("TestMySQL", "skip", missingMessage("mysql", "url: not set; local: not found"))
	noJQ := events("TestShell", "skip", missingMessage("jq", "not found"))
	noDocker := events("TestDocker", "skip", missingMessage("docker", strings.Repeat("a long reason,\n", 200)))
	noExamples := events("", "pass", "skipping the examples: "+missingMessage("postgres", "not found"))
	quoted := events("TestQuotes", "pass", missingMessage("redis", "not found"))
	failed := events("TestFailed", "fail", "")
	matched := passed + events("", "pass", "ok  \tp\t0.1s")
	unmatched := events("", "pass", "ok  \tp\t0.1s [no tests to run]")
	for _, c := range []struct {
		name, suite, events, require string
		want                         string
		wantStatus                   int
	}{
		{name: "complete", suite: "bench", events: passed + slow + quoted, want: "passed"},
		{name: "one server", suite: "bench", events: passed + noRedis, want: incomplete + "install redis-server"},
		{
			name: "two servers", suite: "bench", events: noRedis + noMySQL + noRedis,
			want: incomplete + "install mariadb-server-core; install redis-server",
		},
		{name: "a tool", suite: "bench", events: noJQ, want: incomplete + "install jq"},
		{name: "a long reason", suite: "bench", events: noDocker, want: incomplete + "install and start Docker"},
		{name: "examples", suite: "bench", events: passed + noExamples, want: incomplete + "install postgresql"},
		{name: "a suite", suite: "debian13", want: incomplete + "unpack Valkey, Redis and PgBouncer with internal/testenv/debian13.sh"},
		{name: "a required suite", suite: "debian13", require: "debian13", want: "FAILED", wantStatus: 1},
		{name: "no test matches", suite: "rehearse", events: unmatched, want: "FAILED", wantStatus: 1},
		{name: "no subtest matches", suite: "rehearse", events: passed + unmatched, want: "FAILED", wantStatus: 1},
		{name: "one package has a match", suite: "rehearse", events: matched + unmatched, want: "passed"},
		{name: "failed and incomplete", suite: "bench", events: failed + noRedis, want: "FAILED", wantStatus: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			output, status := runSuite(t, c.suite, c.events, c.require)
			lastLine := regexp.MustCompile(`\n== ` + regexp.QuoteMeta(c.want) + ` \(\d+ s\)\n$`)
			if !lastLine.MatchString(output) || status != c.wantStatus {
				t.Errorf("got status %d and\n%s\nwant status %d and the last line %q", status, output, c.wantStatus, c.want)
			}
		})
	}
}

func TestRunShowsARaceReportThatBelongsToNoFailedTest(t *testing.T) {
	t.Parallel()
	const report = "WARNING: DATA RACE\nRead at 0x01 by goroutine 7:\n  p.first()\n"
	const rule = "==================\n"
	bystander := events("TestPassed", "pass", rule+report+rule+"other output")
	failed := events("TestFailed", "fail", "race detected during execution of test")
	output, _ := runSuite(t, "bench", bystander+failed, "")
	if !strings.Contains(output, report) || strings.Contains(output, "other output") {
		t.Errorf("got\n%s\nwant the race report, and no other output of the test that passed", output)
	}
}

func TestRunPrintsNoTimeThatIncludesTheWaitForATurn(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("flock"); err != nil {
		testenv.Missing(t, "flock", err.Error())
	}
	if output, _ := runSuite(t, "bench", events("TestPassed", "pass", ""), ""); !strings.Contains(output, "\nPASS  p\n") {
		t.Errorf("got\n%s\nwant the package without a time", output)
	}
}

func TestRunNamesTheFiveSlowestPackagesByTheirOwnTime(t *testing.T) {
	t.Parallel()
	const ends = `{"Action":"output","Package":"waited","Output":"test: own time 9 s\n"}
{"Action":"pass","Package":"waited","Elapsed":500}
{"Action":"output","Package":"sixth","Output":"test: own time 0 s\n"}
{"Action":"pass","Package":"sixth","Elapsed":600}
{"Action":"pass","Package":"twice","Elapsed":20}
{"Action":"pass","Package":"twice","Elapsed":30}
{"Action":"fail","Package":"failed","Elapsed":100.2}
{"Action":"pass","Package":"plain","Test":"TestPassed","Elapsed":39}
{"Action":"pass","Package":"plain","Elapsed":39.9}
{"Action":"pass","Package":"quick","Elapsed":1}
`
	const want = `test: 100 s for failed
test: 50 s for twice, in 2 runs
test: 40 s for plain
test: 9 s for waited
test: 1 s for quick
`
	output, _ := runSuite(t, "bench", ends, "")
	if !strings.Contains(output, want) || strings.Contains(output, "sixth") {
		t.Errorf("got\n%s\nwant only these packages:\n%s", output, want)
	}
}

func TestTimedBinaryKeepsItsOutputAndStatus(t *testing.T) {
	t.Parallel()
	for _, status := range []int{0, 3} {
		cmd := exec.CommandContext(t.Context(), "../../test/timed.sh", "sh", "-c", fmt.Sprint("echo output; exit ", status))
		output, err := cmd.Output()
		want := regexp.MustCompile(`^output\ntest: own time \d+ s\n$`)
		if !want.Match(output) || cmd.ProcessState.ExitCode() != status {
			t.Errorf("got %q and %v, want %s and status %d", output, err, want, status)
		}
	}
}

// runSuite runs test/run.sh with stubbed tools. The parameter events is the JSON that the gotestsum
// stub reports.
func runSuite(t *testing.T, suite, events, require string) (output string, status int) {
	t.Helper()
	const gotestsum = `while [ "$1" != --jsonfile ]; do shift; done
		printf %s "$EVENTS" >"$2"
		echo 'PASS  p (1m15s)'
		! grep -q '"Action":"fail"' "$2"`
	const setUp = `set -e
		mkdir -p bench bin test/containers internal/testenv
		cp "$REPOSITORY"/test/{run.sh,report.awk} test
		stub() {
			printf '#!/bin/sh\n%s\n' "$2" >"$1"
			chmod +x "$1"
		}
		stub test/containers/engine.sh true
		stub internal/testenv/install.sh true
		stub internal/testenv/debian13.sh false
		stub bin/id 'echo 1000' # root would find servers that are already unpacked
		stub bin/gotestsum "$STUB"
		PATH=$PWD/bin:$PATH GOTESTSUM=$PWD/bin/gotestsum XDG_CACHE_HOME=$PWD test/run.sh "$SUITE"`
	repository, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "bash", "-c", setUp)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "REPOSITORY="+repository, "STUB="+gotestsum, "SUITE="+suite, "EVENTS="+events, "FENCED_TEST_REQUIRE="+require)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// events returns what go test -json prints for a test that logs a line and ends with action.
// An empty test name stands for the package.
func events(test, action, line string) string {
	const maxOutput = 1024 // bytes in one event
	event := func(action string, output []byte) string {
		text, _ := json.Marshal(map[string]string{"Action": action, "Package": "p", "Test": test, "Output": string(output)})
		return string(text) + "\n"
	}
	var all strings.Builder
	for part := range bytes.Lines([]byte(line + "\n")) {
		for chunk := range slices.Chunk(part, maxOutput) {
			all.WriteString(event("output", chunk))
		}
	}
	return all.String() + event(action, nil)
}

func missingMessage(service, why string) string {
	tb := &messageTB{}
	testenv.Missing(tb, service, why)
	return tb.message
}

type messageTB struct {
	testing.TB
	message string
}

func (*messageTB) Helper()             {}
func (*messageTB) Fatal(...any)        {} // returns, so that Missing always reaches Skip
func (tb *messageTB) Skip(args ...any) { tb.message = fmt.Sprint(args...) }
