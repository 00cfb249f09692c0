package main

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

// cronHost runs Debian's cron with a host name and files of its own. Only cron's clock is set, to
// shortly before the crontab's first minute.
const cronHost = `set -e
hostname $1
for dir in /run /dev/shm /etc/cron.d /var/spool/cron/crontabs /usr/local/bin /srv; do mount -t tmpfs -o mode=755 none $dir; done
mount --bind empty /etc/crontab
ln -s $PWD/fenced /usr/local/bin/fenced
mkdir /srv/billing; cp bill.sql remind.sql /srv/billing
crontab jobs
exec faketime '2030-01-01 01:59:55' cron -f`

func TestCrontabOfTheManual(t *testing.T) {
	if os.Getenv("FENCED_TEST_CRON") == "" {
		t.Skip("set FENCED_TEST_CRON=1, as make test-full does; it needs root")
	}
	for name, failures := range map[string]int{"first attempt succeeds": 0, "first attempt fails": 1} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t).withPostgres()
			s.sql("create sequence attempt; select fencedstore.protect('t', 'billing')")
			s.write("bill.sql", fmt.Sprintf("select 1 / (nextval('attempt') > %d)::int; insert into t values ('billed');", failures))
			s.write("remind.sql", "insert into t values ('reminded');")
			s.write("empty", "")
			s.write("host", cronHost)
			crontab := manualBlock(t, "* * *") // only the addresses are ours
			for _, variable := range s.env {
				if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "FENCED_") {
					crontab = regexp.MustCompile("(?m)^"+name+"=.*").ReplaceAllLiteralString(crontab, variable)
				}
			}
			s.write("jobs", crontab)
			must(t, os.Chmod(filepath.Join(s.dir, "empty"), 0o644))
			for _, host := range []string{"host-a", "host-b"} {
				p := testenv.Start(t, s.command("PATH=$PATH:/usr/sbin exec unshare --mount --uts --pid --fork --kill-child --mount-proc sh host "+host))
				defer func() { t.Logf("%s: %s", host, p.Output()) }()
			}
			runs := 4 + 2 + failures // an outer run for each host and job, and an inner run for each attempt
			testenv.Eventually(t, within, "both hosts have started all their runs", func() bool {
				stats, _ := s.redis.Do(t, "INFO", "commandstats").(string)
				return regexp.MustCompile(fmt.Sprintf(`cmdstat_cluster(\|slots)?:calls=%d,`, runs)).MatchString(stats)
			})
			testenv.Eventually(t, within, "both have ended", func() bool {
				clients, _ := s.redis.Do(t, "CLIENT", "LIST").(string)
				return strings.Count(clients, "\n") == 1
			})
			if got, want := s.sql("select (select last_value from attempt), string_agg(v, ' ' order by v) from t"), fmt.Sprintf("[[%d billed reminded]]", failures+1); got != want {
				t.Errorf("attempts and bills: got %s, want %s", got, want)
			}
			s.want("fenced status billing/charge", 0, `last run host-[ab]/\d+, fence \d+, key "2\d{3}-\d\d-\d\d".*exit +0`)
		})
	}
}
