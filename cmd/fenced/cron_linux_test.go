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
mkdir /srv/billing /srv/orders
cp bill.sql /srv/billing
cp ship.sql remind.sql /srv/orders
crontab jobs
exec faketime '2030-01-01 01:59:55' cron -f`

func TestCrontabOfTheManual(t *testing.T) {
	if os.Getenv("FENCED_TEST_CRON") == "" {
		t.Skip("set FENCED_TEST_CRON=1, as make test-full does; it needs root")
	}
	for name, failures := range map[string]int{"first attempt succeeds": 0, "first attempt fails": 1} {
		t.Run(name, func(t *testing.T) {
			s := newShell(t).withPostgres()
			s.sql("create sequence bill; create sequence ship; select fencedstore.protect('t', 'orders')")
			s.sql("create table bills (v text); select fencedstore.protect('bills', 'billing')")
			s.write("bill.sql", fmt.Sprintf("select 1 / (nextval('bill') > %d)::int; insert into bills values ('billed');", failures))
			s.write("ship.sql", fmt.Sprintf("select 1 / (nextval('ship') > %d)::int; insert into t values ('shipped');", failures))
			s.write("remind.sql", "insert into t values ('reminded');")
			s.write("empty", "")
			s.write("host", cronHost)
			crontab := manualBlock(t, plainForm.crontab) + manualBlock(t, nestedForm.crontab) // only the addresses are ours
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
			runs := 6 + 2 + failures // a run for each host and job, and an inner run for each attempt of a nested job
			testenv.Eventually(t, within, "both hosts have started all their runs", func() bool {
				stats, _ := s.redis.Do(t, "INFO", "commandstats").(string)
				return regexp.MustCompile(fmt.Sprintf(`cmdstat_cluster(\|slots)?:calls=%d,`, runs)).MatchString(stats)
			})
			testenv.Eventually(t, within, "both have ended", func() bool {
				clients, _ := s.redis.Do(t, "CLIENT", "LIST").(string)
				return strings.Count(clients, "\n") == 1
			})
			got := s.sql("select (table bills), bill.last_value, (select string_agg(v, ' ' order by v) from t), ship.last_value from bill, ship")
			if want := fmt.Sprintf("[[billed %d reminded shipped %[1]d]]", failures+1); got != want {
				t.Errorf("rows and attempts: got %s, want %s", got, want)
			}
			for _, form := range []cronForm{plainForm, nestedForm} {
				s.want("fenced status "+form.job, 0, `last run host-[ab]/\d+, fence \d+, key "2\d{3}-\d\d-\d\d".*exit +0`)
			}
		})
	}
}
