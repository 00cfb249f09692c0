package manual_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql" // for testenv.MySQLDatabase

	"github.com/fenced-go/fenced/internal/testenv"
)

// These tests run the program of docs/getting-started.md. test/release also runs the page's commands.

// tutorialBlock returns the page's first code block that begins with start.
func tutorialBlock(t *testing.T, start string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/getting-started.md")
	must(t, err)
	for _, m := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.HasPrefix(m[1], start) {
			return m[1]
		}
	}
	t.Fatalf("the page has no block that begins with %q", start)
	return ""
}

func replaceOnce(t *testing.T, program, from, to string) string {
	t.Helper()
	if n := strings.Count(program, from); n != 1 {
		t.Fatalf("the program has %q %d times, want once", from, n)
	}
	return strings.Replace(program, from, to, 1)
}

// forMySQL applies the page's changes for MySQL to its program.
func forMySQL(t *testing.T, program string) string {
	t.Helper()
	change := regexp.MustCompile(`(?m)^-(.*\n)(?:\+(.*\n))?`)
	for _, m := range change.FindAllStringSubmatch(tutorialBlock(t, "-\t"), -1) {
		program = replaceOnce(t, program, m[1], m[2])
	}
	return regexp.MustCompile(`\$[123]`).ReplaceAllString(program, "?")
}

// followTutorial builds program with a Redis of its own, and takes the page's steps 3 and 4.
func followTutorial(t *testing.T, program string) {
	t.Helper()
	program = replaceOnce(t, program, "127.0.0.1:6379", testenv.NewRedis(t).Addr())
	source, binary := filepath.Join(t.TempDir(), "main.go"), filepath.Join(t.TempDir(), "bank")
	must(t, os.WriteFile(source, []byte(program), 0o600))
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-C", "../..", "-o", binary, source).CombinedOutput(); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	start := func(args ...string) *testenv.Process {
		return testenv.Start(t, exec.CommandContext(t.Context(), binary, args...))
	}
	pay := func(key string) string {
		p := start("pay", key)
		must(t, p.Wait(t, time.Minute))
		return p.Output()
	}
	wantPay := func(key, balance string) {
		t.Helper()
		if out := pay(key); !strings.HasSuffix(out, "the balance is "+balance+"\n") {
			t.Fatalf("the payment %s printed %q, want the balance %s", key, out, balance)
		}
	}

	wantPay("first", "70")
	wantPay("first", "70")

	biller := start("bill")
	testenv.Eventually(t, time.Minute, "the fee is charged", func() bool { return strings.Contains(pay("first"), "the balance is 69") })
	biller.Kill(t)

	paused := start("recalculate")
	testenv.Eventually(t, time.Minute, "the recalculation has read", func() bool { return strings.Contains(paused.Output(), "about to write 69") })
	paused.Pause(t)
	wantPay("second", "39")
	paused.Resume(t)
	if err := paused.Wait(t, time.Minute); err == nil || !strings.Contains(paused.Output(), "is stale") {
		t.Errorf("got %v and %q, want that the database refuses the late write", err, paused.Output())
	}
	wantPay("second", "39")
}

func TestTutorialOnPostgres(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	url := server.DirectURL(server.NewDatabase(t))
	followTutorial(t, replaceOnce(t, tutorialBlock(t, "package main"), "postgres://postgres@127.0.0.1:5432/postgres", url))
}

func TestTutorialOnMySQL(t *testing.T) {
	t.Parallel()
	program := forMySQL(t, tutorialBlock(t, "package main"))
	followTutorial(t, replaceOnce(t, program, "USER:PASSWORD@tcp(HOST:3306)/DATABASE", testenv.MySQLDatabase(t)))
}
