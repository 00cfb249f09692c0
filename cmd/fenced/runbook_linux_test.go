package main

import (
	"fmt"
	"net"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// nightly is the cron job for the date that the runbook's examples use.
const nightly = "fenced run billing --once 2026-03-09 -- ./bill 2026-03-09"

func runbookBlock(t *testing.T, text string) string {
	t.Helper()
	return pageBlock(t, "../../docs/runbook.md", text)
}

func TestRunbookKeepsAFinishedJobFromRunningAgainAfterAFlush(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	server := testenv.NewRedis(t)
	s.env = append(s.env, "FENCED_REDIS="+server.DirectAddr())
	s.write("bill", `echo "billed $1"`)
	s.want(nightly, 0, "^billed")
	server.Do(t, "FLUSHALL")
	s.want(nightly, 0, "^billed")

	server.Do(t, "FLUSHALL")
	host, port, err := net.SplitHostPort(server.DirectAddr())
	must(t, err)
	toServer := fmt.Sprintf(`redis-cli() { command redis-cli -h %s -p %s "$@"; }; `, host, port)
	s.want(toServer+runbookBlock(t, "redis-cli info"), 0, "cmdstat_flushall:calls=2")
	s.want(runbookBlock(t, "-- true"), 0, "^$")
	s.want(nightly, 0, "^fenced: skipped")
	s.want("fenced runs billing --max-age 26h", 0, "succeeded")
}

func TestRunbookRepeatsAJobThatARestoreOfMySQLHasUndone(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withMySQL("")
	s.want("fenced migrate up", 0, "")
	s.write("bill", "exec ./mysql-job")
	s.want(nightly, 0, "^$")
	s.mysql("UPDATE invoice SET paid = false; DELETE FROM fenced_marks")
	s.want("fenced raise --yes", 0, "Marks raised")
	s.want(nightly, 0, "has already succeeded with the key")
	s.want("fenced runs billing --max-age 26h", 0, "succeeded")

	s.want(runbookBlock(t, "--once restored"), 0, "")
	if got := s.mysql("SELECT paid FROM invoice"); got != "[[1]]" {
		t.Errorf("got %s, want the job's write", got)
	}
	s.want(runbookBlock(t, "--once restored"), 0, "^fenced: skipped")
	s.want(nightly, 0, "^fenced: skipped")
}

func TestRunbookRepeatsAJobThatARestoreOfPostgresHasUndone(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.write("bill", `echo "billed $1"`)
	s.want(nightly, 0, "^billed")
	s.sql("DELETE FROM fencedstore.once; DELETE FROM fencedstore.fence")
	s.want("fenced runs billing --max-age 26h", 0, "succeeded")

	raise := "OWNER_URL=$FENCED_POSTGRES; " + withYes(runbookBlock(t, "fenced raise"))
	s.want(raise, 0, "Marks raised")
	s.want(nightly, 0, "billed")
	s.want(nightly, 0, "^fenced: skipped")
}

func withYes(line string) string { return `fenced() { command fenced "$@" --yes; }; ` + line }
