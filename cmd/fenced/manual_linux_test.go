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

// cronForm is one of the manual's two ways to write a job in a crontab.
type cronForm struct {
	job, lock string // the job name and lock name of the form's first job
	// crontab and alert are search strings that locate this form's code blocks in the manual.
	crontab, alert string
}

var (
	plainForm  = cronForm{job: "billing", lock: "billing", crontab: "* * *", alert: "$ fenced runs"}
	nestedForm = cronForm{job: "orders/ship", lock: "orders", crontab: "sh -c", alert: "fenced runs orders/"}
)

// jobs returns the commands in the manual's crontab, adapted to the given day and the test's paths.
func (f cronForm) jobs(t *testing.T, day string) (jobs []string) {
	t.Helper()
	asOnDay := strings.NewReplacer(`\%`, "%", "/srv/"+f.lock+"/", "", "date", "date -d "+day)
	for _, m := range regexp.MustCompile(`(?m)^\S+ \S+ \* \* \* (.*)`).FindAllStringSubmatch(manualBlock(t, f.crontab), -1) {
		jobs = append(jobs, asOnDay.Replace(m[1]))
	}
	return jobs
}

// byHand returns the command that an operator would type to rerun the first job for day.
func (f cronForm) byHand(t *testing.T, day string) string {
	t.Helper()
	return withKey(f.jobs(t, day)[0], day)
}

func withKey(command, day string) string {
	return regexp.MustCompile(`"\$\(date [^)]*\)"`).ReplaceAllLiteralString(strings.TrimSpace(command), day)
}

// check returns the "fenced runs" command that the manual gives for monitoring the jobs.
func (f cronForm) check(t *testing.T) string {
	t.Helper()
	line, _, _ := strings.Cut(strings.TrimPrefix(manualBlock(t, f.alert), "$ "), "\n")
	return line
}

// withBilling creates the manual's invoice table and SQL scripts. Writes need the given lock.
func (s *shell) withBilling(lock string) *shell {
	s.sql(manualBlock(s.t, "CREATE TABLE invoice"))
	s.sql("create table customer as select 1 id; select fencedstore.protect('invoice', '" + lock + "')")
	s.write("bill.sql", manualBlock(s.t, "fencedstore.once("))
	s.write("ship.sql", manualBlock(s.t, "fencedstore.once("))
	return s
}

func (s *shell) wantBilledDays(want string) {
	s.t.Helper()
	if got := s.sql("select day::text from invoice order by day"); got != want {
		s.t.Errorf("got the days %s, want %s", got, want)
	}
}

func TestFirstSampleOfTheManualRunsAsPrinted(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.env = append(s.env, "TMPDIR="+s.dir)
	// Skip the sample's first line, which exports the server addresses.
	_, setUp, _ := strings.Cut(manualBlock(t, "export "), "\n")
	run := strings.Replace(manualBlock(t, "fenced run billing"), "date", "date -d 2001-02-03", 1)
	s.want("set -e\n"+setUp+run+run, 0, `INSERT 0 1\s+fenced: skipped[^\n]*\n$`)
	s.want(`psql -X "$FENCED_POSTGRES" -c "INSERT INTO fee VALUES (30)"`, 1, "no fence")
	if got := s.sql("select amount::text from fee"); got != "[[30]]" {
		t.Errorf("got the fees %s, want one", got)
	}
}

func TestFirstSampleOfTheManualRepeatsANightOfItsCrontab(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres().withBilling("billing")
	job := plainForm.jobs(t, "2001-02-03")[0]
	s.sql("alter table customer rename to away")
	s.want(job, 3, "does not exist")
	s.sql("alter table away rename to customer")
	s.want(withKey(manualBlock(t, "fenced run billing"), "2001-02-03"), 0, "COMMIT")
	s.want(plainForm.check(t), 0, "^NAME[^\n]*\nbilling +succeeded[^\n]*\n$")
	s.want(job, 0, "^$")
	s.wantBilledDays("[[2001-02-03]]")
}

func TestTableOfTheManualStopsAJobThatHasChangedItsForm(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres().withBilling("billing")
	nested := func(day string) string { return strings.ReplaceAll(nestedForm.jobs(t, day)[0], "orders", "billing") }
	s.want(plainForm.jobs(t, "2001-02-03")[0], 0, "^$")
	s.want(nested("2001-02-03"), 3, "duplicate key")
	s.want(nested("2001-02-04"), 0, "^$")
	s.wantBilledDays("[[2001-02-03] [2001-02-04]]")
}

// stopWhileWaiting sends SIGTERM to job while it waits for lock. Then it lets the lock's holder
// exit with the given code.
func (s *shell) stopWhileWaiting(job, lock string, code int) {
	holder := s.start(fmt.Sprintf(`fenced run %s -- sh -c "%s; exit %d"`, lock, untilGo, code), "ready")
	s.want(job+" & until fenced status "+lock+" --json | jq -e '.waiters > 0'; do sleep .05; done; kill $!; wait $!", 143, "")
	s.write("go", "")
	s.wantExit(holder, code, "done")
}

func TestAlertOfTheManualShowsALostNight(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	postgresIsDown := func(s *shell, job, _ string) {
		s.want("FENCED_POSTGRES=127.0.0.1:1 "+job, 125, "cannot use Postgres")
	}
	holderIsAskedToEnd := func(s *shell, job, lock string) {
		s.write("psql", `trap "exit 0" TERM; kill $(fenced status `+lock+` --json | jq -r '.holder | split("/")[1]'); while :; do sleep .05; done`)
		s.want(job+"; code=$?; rm psql; exit $code", 143, "no success")
	}
	lockStaysHeld := func(s *shell, job, lock string) { s.stopWhileWaiting(job, lock, 0) }
	for name, c := range map[string]struct {
		form cronForm
		lose func(s *shell, job, lock string)
	}{
		"plain, Postgres is down":                   {plainForm, postgresIsDown},
		"plain, the lock's holder is asked to end":  {plainForm, holderIsAskedToEnd},
		"nested, Postgres is down":                  {nestedForm, postgresIsDown},
		"nested, the lock's holder is asked to end": {nestedForm, holderIsAskedToEnd},
		"nested, the lock stays held":               {nestedForm, lockStaysHeld},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			form := c.form
			s := newShell(t).withPostgres().withBilling(form.lock)
			lost := form.jobs(t, "2001-02-03")[0]
			c.lose(s, lost, form.lock)
			s.want(form.jobs(t, "2001-02-04")[0], 0, "^$")
			s.want(form.check(t), 1, `"`+form.job+`" has failed with the key "2001-02-03"`)
			s.want(form.byHand(t, "2001-02-03")+" && "+form.check(t), 0, "^NAME[^\n]*\n"+form.job+" +succeeded[^\n]*\n$")
			s.want(lost, 0, "^$")
			s.wantBilledDays("[[2001-02-03] [2001-02-04]]")
		})
	}
}

func TestAlertOfTheManualShowsNoSuccessForAPlainJobThatOnlyWaited(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres().withBilling("billing")
	s.stopWhileWaiting(plainForm.jobs(t, "2001-02-03")[0], "billing", 3)
	s.want(plainForm.check(t), 1, `"billing" has not succeeded[^\n]*\n$`)
	s.want(plainForm.byHand(t, "2001-02-03")+" && "+plainForm.check(t), 0, "billing +succeeded +2001-02-03")
	s.wantBilledDays("[[2001-02-03]]")
}

func TestJobsOfTheManualShareALock(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres().withBilling("orders")
	tick := strings.Join(nestedForm.jobs(t, "2001-02-03"), " & ") + " & "
	check := nestedForm.check(t)

	s.write("remind.sql", "SELECT 1 / 0;")
	s.want(tick+tick+"wait; fenced run orders -- true; "+check, 1, `orders/ship +succeeded .*"orders/remind" has not succeeded`)
	s.write("remind.sql", manualScriptWith(t, "INSERT INTO invoice VALUES (2);"))
	s.want(tick+tick+"wait", 0, "^$")
	s.want(check, 0, "^NAME[^\n]*\norders/remind +succeeded[^\n]*\norders/ship +succeeded[^\n]*\n$")
	if got := s.sql("select customer_id, coalesce(day::text, '-') from invoice order by customer_id"); got != "[[1 2001-02-03] [2 -]]" {
		t.Errorf("got the rows %s, want one of each job", got)
	}
}

// cronHost is a script that runs Debian's cron with a private host name and mounts. It fakes cron's
// clock, so that the first job is due in five seconds.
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
			// Use the manual's crontab, with only the server addresses replaced.
			crontab := manualBlock(t, plainForm.crontab) + manualBlock(t, nestedForm.crontab)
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
			// 2 hosts start 3 jobs each. Add 2 nested runs, and one retry per failure.
			runs := 6 + 2 + failures
			testenv.Eventually(t, within, "both hosts have started all their runs", func() bool {
				// Each "fenced run" sends one CLUSTER SLOTS, so count those.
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
