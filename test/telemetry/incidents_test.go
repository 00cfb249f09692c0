package telemetry_test

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

var seriesName = regexp.MustCompile(`fenced_(lock|store|last|unknown)_\w+`)

// alertWithin is the timeout for slow alerts. It exceeds the longest delay of the rules under test.
const alertWithin = 5 * time.Minute

func database(t *testing.T) string {
	t.Helper()
	server := testenv.SharedPostgres(t)
	return server.DirectURL(testdb.New(t, server))
}

func requireIncidents(t *testing.T) {
	t.Helper()
	if os.Getenv("FENCED_TEST_INCIDENTS") == "" {
		t.Skip("incidents take five minutes: set FENCED_TEST_INCIDENTS")
	}
}

type stage struct {
	monitor *monitor
	db      string
}

func (s stage) deploy(t *testing.T, job string, b behavior, resource string, r *testenv.Redis) *testenv.Child {
	t.Helper()
	return s.monitor.deploy(t, service{Job: job, Behavior: b, Resource: resource, Redis: r.DirectAddr(), Postgres: s.db})
}

func (s stage) runOnce(t *testing.T, job string, b behavior, r *testenv.Redis) *testenv.Child {
	t.Helper()
	return serviceRole.Start(t, service{Job: job, Behavior: b, Resource: job, Redis: r.DirectAddr(), Postgres: s.db, Pushgateway: s.monitor.pushgateway})
}

// Each incident, such as a Redis outage or a hung lock holder, must fire the right alerts. Alerts
// take minutes to fire, so the incidents run concurrently, each with its own "job" label.
func TestIncidents(t *testing.T) {
	requireIncidents(t)
	m, db, healthy := newMonitor(t), database(t), testenv.NewRedis(t)
	s := stage{m, db}
	checkOutage, checkRestarts := s.beginOutage(t), s.beginRestarts(t)
	killed := s.runOnce(t, "killed", hang, healthy)

	hung := s.deploy(t, "hung", hang, "hung", healthy)
	awaitOutput(t, hung, "holding")
	waiter := s.deploy(t, "hung", work, "hung", healthy)
	s.deploy(t, "other service", work, "hung", healthy)
	awaitOutput(t, s.deploy(t, ungrouped, hang, "skipped", healthy), "holding")
	s.deploy(t, ungrouped, try, "skipped", healthy)

	for range 2 {
		s.deploy(t, "healthy", work, "shared", healthy)
		s.deploy(t, "healthy", lead, "leader", healthy)
	}

	t.Run("a write is refused before the first scrape", func(t *testing.T) {
		checkFirstScrape(t, m, service{Behavior: writeStale, Resource: "stale", Redis: healthy.DirectAddr(), Postgres: db})
	})
	t.Run("a service exits after a refused write", func(t *testing.T) {
		must(t, s.deploy(t, "exits", exitStale, "exits", healthy).Wait(t, within))
		m.await(t, within, firing("FencedStaleWriteRefused", "exits"), true)
	})
	m.await(t, 2*within, firing("FencedLongHold", "killed"), true)
	killed.Kill(t)
	t.Run("a holder hangs", func(t *testing.T) {
		m.await(t, alertWithin, firing("FencedHolderStuck", "hung"), true)
		m.await(t, within, firing("FencedHolderStuck", ungrouped), true)
		m.await(t, 2*within, firing("FencedWaiterStuck", "other service"), true)
		m.await(t, within, `sum(fenced_lock_waiters{job="hung"}) == 1`, true)
		hung.Kill(t)
		awaitOutput(t, waiter, "job ended: <nil>")
		m.await(t, within, `ALERTS{alertstate="firing", alertname=~".*Stuck", job=~"hung|other service"}`, false)
	})
	t.Run("Redis is down", checkOutage)
	t.Run("the last push of a killed job stops alerting", func(t *testing.T) {
		m.await(t, alertWithin, `ALERTS{job="killed"}`, false)
		m.await(t, within, `fenced_lock_hold_age_seconds{job="killed"} > 30`, true)
	})
	t.Run("restarts of Redis are no outage", checkRestarts)
	t.Run("workers and leaders fire no alert", func(t *testing.T) {
		m.await(t, within, `max(fenced_lock_hold_age_seconds{job="healthy"}) > 120 and max(fenced_lock_wait_age_seconds{job="healthy"}) > 120`, true)
		if fired := m.history(t, `ALERTS{alertstate="firing", job="healthy"}`); len(fired) > 0 {
			t.Errorf("got the alerts %v, want none", fired)
		}
	})
	t.Run("every rule is evaluated", func(t *testing.T) { checkRules(t, m) })
	t.Run("released series keep their names", func(t *testing.T) { checkReleasedSeries(t, m) })
	t.Run("dashboard", func(t *testing.T) { checkDashboard(t, m) })
}

func (s stage) beginOutage(t *testing.T) (check func(*testing.T)) {
	t.Helper()
	m := s.monitor
	doomed := testenv.NewRedis(t)
	starved := s.deploy(t, "outage", work, "outage", doomed)
	awaitOutput(t, starved, "job ended: <nil>")
	doomed.Kill(t)
	s.deploy(t, "outage with TryDo", try, "outage", doomed)
	s.runOnce(t, "cron-outage", tryOnce, doomed)
	return func(t *testing.T) {
		t.Helper()
		m.await(t, within, firing("FencedAcquireFailed", "outage with TryDo"), true)
		m.await(t, alertWithin, firing("FencedRedisUnavailable", "outage"), true)
		m.await(t, within, `sum(fenced_lock_waiters{job="outage"}) == 1`, true)
		m.await(t, within, `time() - fenced:redis_outage:start_time{job="cron-outage"} > 180`, true)
		s.runOnce(t, "cron-outage", tryOnce, doomed)
		m.await(t, within, firing("FencedRedisUnavailable", "cron-outage"), true)
		before := strings.Count(starved.Output(), "job ended: <nil>")
		doomed.Start(t)
		testenv.Eventually(t, within, "jobs run again", func() bool { return strings.Count(starved.Output(), "job ended: <nil>") > before })
	}
}

func (s stage) beginRestarts(t *testing.T) (check func(*testing.T)) {
	t.Helper()
	m := s.monitor
	flaky := testenv.NewRedis(t)
	awaitOutput(t, s.deploy(t, "restarts", lead, "restarts", flaky), "holding")
	s.deploy(t, "restarts", lead, "restarts", flaky)
	m.await(t, within, `count(fenced_lock_request_failures_total{job="restarts", fenced_group="other"}) == 2`, true)
	restartRedis(t, m, flaky)
	return func(t *testing.T) {
		t.Helper()
		restartRedis(t, m, flaky)
		m.await(t, within, `fenced:redis_answer:time{job="restarts", instance=""} > fenced:redis_failure:time`, true)
		if fired := m.history(t, firing("FencedRedisUnavailable", "restarts")); len(fired) > 0 {
			t.Errorf("got the alerts %v, want no FencedRedisUnavailable", fired)
		}
	}
}

func restartRedis(t *testing.T, m *monitor, r *testenv.Redis) {
	t.Helper()
	r.Kill(t)
	m.await(t, within, `sum(increase(fenced_lock_request_failures_total{job="restarts"}[10s])) > 0`, true)
	r.Start(t)
}

// checkFirstScrape causes a refused write before Prometheus first scrapes the process. The alert
// must still fire, both for a new pod and for a CronJob that pushes its metrics.
func checkFirstScrape(t *testing.T, m *monitor, s service) {
	t.Helper()
	s.Job = "new pod"
	m.deploy(t, s)
	s.Job, s.Pushgateway = "cron", m.pushgateway
	// Run the CronJob twice. Only the first run has a write refused. The second run's metrics must
	// not clear the alert.
	for _, s.Behavior = range []behavior{writeStale, tryOnce} {
		must(t, serviceRole.Start(t, s).Wait(t, within))
	}
	m.await(t, within, `count(push_time_seconds{job="cron"}) == 2`, true)
	m.await(t, within, firing("FencedStaleWriteRefused", "new pod"), true)
	m.await(t, within, firing("FencedStaleWriteRefused", "cron"), true)
	if seen := m.query(t, "increase(fenced_store_refused_writes_total[15m]) > 0"); len(seen) > 0 {
		t.Errorf("the refusal came after a scrape: %v", seen)
	}
}

func checkRules(t *testing.T, m *monitor) {
	t.Helper()
	var data struct {
		Groups []struct {
			Rules []struct{ Name, Query, Health, LastError string }
		}
	}
	must(t, m.get(t, "/api/v1/rules", &data))
	for _, rule := range data.Groups[0].Rules {
		if rule.Health != "ok" {
			t.Errorf("%s is %s: %s", rule.Name, rule.Health, rule.LastError)
		}
		for _, name := range seriesName.FindAllString(rule.Query, -1) {
			if len(m.query(t, name)) == 0 {
				t.Errorf("%s uses %s, which no service exports", rule.Name, name)
			}
		}
	}
}

func checkReleasedSeries(t *testing.T, m *monitor) {
	t.Helper()
	var names []string
	must(t, m.get(t, "/api/v1/label/__name__/values", &names))
	for _, name := range []string{
		"lock_held", "lock_wait_duration_seconds_bucket", "lock_hold_duration_seconds_bucket", "lock_acquire_errors_total",
		"lock_losses_total", "lock_renewal_failures_total", "lock_healed_fences_total", "store_refused_writes_total",
		"store_evictions_total", "unknown_outcomes_total",
	} {
		if !slices.Contains(names, "fenced_"+name) {
			t.Errorf("fenced_%s is gone", name)
		}
	}
}
