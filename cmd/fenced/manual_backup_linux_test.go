package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// newBackup returns a shell, and a command that runs the manual's backup cron job for 2001-02-03.
func newBackup(t *testing.T) (s *shell, job string) {
	t.Helper()
	testenv.SkipIfShort(t)
	form := cronForm{lock: "none", crontab: "fenced run backup"}
	s = newShell(t)
	s.write("job", strings.ReplaceAll(form.jobs(t, "2001-02-03")[0], "/srv/", s.dir+"/"))
	s.write("backup.sh", strings.ReplaceAll(manualBlock(t, "pg_dump"), "/srv/", s.dir+"/"))
	s.want("mkdir backup", 0, "^$")
	return s, "sh job"
}

// wantBackup checks that the night's backup is the only file, and that its content matches pattern.
func (s *shell) wantBackup(pattern string) {
	s.t.Helper()
	s.want("ls -A backup", 0, `^2001-02-03\.sql\.gz\n$`)
	s.want("zcat backup/*", 0, pattern)
}

func TestCrontabsOfTheManualEscapeEachPercentSign(t *testing.T) {
	t.Parallel()
	page := manualText(t, "command.md", "(?s).*")
	for _, line := range regexp.MustCompile(`(?m)^\S+ \S+ \* \* \* .*[^\\\n]%`).FindAllString(page, -1) {
		t.Errorf("cron ends the command at the last character of %q, want a backslash before it", line)
	}
}

func TestBackupOfTheManualSurvivesSkippedStarts(t *testing.T) {
	t.Parallel()
	s, job := newBackup(t)
	server := testenv.NewPostgres(t) // a local server, so that its version matches pg_dump
	testdb.Migrate(t, server.DirectURL("postgres"))
	server.Do(t, "postgres", "CREATE TABLE customer AS SELECT 'Ada' AS name")
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL("postgres"))

	s.want(job+" & "+job+" && wait $!", 0, "^$")
	server.Do(t, "postgres", "DELETE FROM customer")
	s.want(job, 0, "^$")
	s.wantBackup("\nAda\n.*dump complete")
}

func TestBackupOfTheManualKeepsAGoodFileIfTheDumpEndsHalfway(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end  string
		code int
	}{
		"pg_dump fails":         {"exit 3", 3},
		"an inner lock is busy": {"exit 75", 75}, // the exit code of "fenced run --no-wait"
		"fenced is killed":      {`kill -KILL $(fenced status backup --json | jq -r '.holder | split("/")[1]'); sleep 600`, 137},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, job := newBackup(t)
			s.withPostgres()
			// An earlier run left a good backup, but no record of success. The next run fails
			// halfway, and must keep that backup.
			s.want("echo good | gzip >backup/2001-02-03.sql.gz", 0, "^$")
			s.write("pg_dump", "echo half; "+c.end)
			s.want(job+"; exit $?", c.code, "")
			s.want("zcat backup/*.gz", 0, "^good\n$")
			s.want("fenced runs backup --max-age 26h", 1, "has not succeeded")

			s.redis.Do(t, "DEL", "fenced:{backup}:lock") // simulates the lock's expiry
			s.write("pg_dump", "echo whole")
			s.want(job, 0, "^$")
			s.wantBackup("^whole\n$")
		})
	}
}

func TestBackupOfTheManualIsNotReplacedByALateHolder(t *testing.T) {
	t.Parallel()
	s, job := newBackup(t)
	s.withPostgres()
	s.write("pg_dump", `cd ..; [ "$LATE" ] || exec echo new
		until [ -e backup/*.part ]; do sleep .05; done
		{ `+untilGo+`; } >&2; echo old`)
	// With a TTL of an hour, this holder sends no renewal that would reveal the loss of its lock.
	late := s.start("env LATE=1 FENCED_TTL=1h "+job, "ready")
	s.redis.Do(t, "FLUSHALL")
	s.want(job, 0, "")
	s.write("go", "")
	s.wantExit(late, 76, "")
	s.wantBackup("^new\n$")
}

func TestBackupOfTheManualDeletesNothingWithoutTheLock(t *testing.T) {
	t.Parallel()
	s, _ := newBackup(t)
	s.write("pg_dump", "echo whole")
	s.write("backup/dump-1.part", "a holder is at work")
	s.want("bash backup.sh", 1, "FENCED_FENCE_ID")
	s.want("ls -A backup", 0, `^dump-1\.part\n$`)
}
