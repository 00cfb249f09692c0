package testenv_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

// readyWithin is how long a child process may take to start its servers.
const readyWithin = 4 * time.Minute

// onlyKnobs returns a child's environment overrides: it blanks every FENCED_TEST_* variable, and
// then adds env.
func onlyKnobs(env ...string) []string {
	var emptied []string
	for _, setting := range os.Environ() {
		if name, _, _ := strings.Cut(setting, "="); strings.HasPrefix(name, "FENCED_TEST_") {
			emptied = append(emptied, name+"=")
		}
	}
	return append(emptied, env...)
}

// outcome runs one test in a child process, with only the FENCED_TEST_* variables in env.
func outcome(t *testing.T, test string, env ...string) (how testenv.Verdict, output string) {
	t.Helper()
	return testenv.RunTest(t, test, onlyKnobs(env...)...)
}

func TestKnobs(t *testing.T) {
	t.Parallel()
	const redis, postgres = "TestRedisStartsEmptyAndApart", "TestDatabaseIsDroppedWithItsTest"
	const s3 = "TestS3AsksForCredentialsAndComesBackAfterAKill"
	const mysql, noMySQL = "TestMySQLDatabasesAreEmptyAndApart", "FENCED_TEST_MYSQL_BIN=/nowhere"
	const noRedis, noPostgres = "FENCED_TEST_REDIS_SERVER=/nowhere", "FENCED_TEST_POSTGRES_BIN=/nowhere"
	onLocalRedis := testenv.Pass
	if _, err := exec.LookPath("redis-server"); err != nil {
		// Without redis-server, FENCED_TEST_MODE=local must skip, even if a Redis URL is set.
		onLocalRedis = testenv.Skip
	}
	for _, c := range []struct {
		name, test string
		env        []string
		want       testenv.Verdict
		says       []string
	}{
		{"no redis", redis, []string{noRedis}, "SKIP", []string{"/nowhere", "FENCED_TEST_REDIS_SERVER", "FENCED_TEST_REDIS_URL"}},
		{"no postgres", postgres, []string{noPostgres}, "SKIP", []string{"/nowhere", "FENCED_TEST_POSTGRES_BIN", "FENCED_TEST_POSTGRES_URL"}},
		{"no primary", "TestStandbyFollowsLagsAndIsPromoted", []string{noPostgres}, "SKIP", []string{"no postgres", "install postgresql"}},
		{"no mysql", mysql, []string{noMySQL}, "SKIP", []string{"/nowhere", "FENCED_TEST_MYSQL_BIN", "FENCED_TEST_MYSQL_URL"}},
		{"mysql required", mysql, []string{noMySQL, "FENCED_TEST_REQUIRE=mysql"}, "FAIL", []string{"FENCED_TEST_REQUIRE"}},
		{"not a mysql URL", mysql, []string{"FENCED_TEST_MYSQL_URL=u:hunter2@tcp(127.0.0.1)/d"}, "FAIL", []string{"FENCED_TEST_MYSQL_URL"}},
		{"no s3", s3, []string{"FENCED_TEST_S3_SERVER=/nowhere"}, "SKIP", []string{"/nowhere", "install.sh", "FENCED_TEST_S3_SERVER", "FENCED_TEST_S3_URL"}},
		{"s3 required", s3, []string{"FENCED_TEST_S3_SERVER=/nowhere", "FENCED_TEST_REQUIRE=s3"}, "FAIL", []string{"FENCED_TEST_REQUIRE"}},
		{"not an S3 URL", s3, []string{"FENCED_TEST_S3_URL=http://hunter2@127.0.0.1:1"}, "FAIL", []string{"accesskey:secretkey"}},
		{"unreachable S3", s3, []string{"FENCED_TEST_S3_URL=http://k:hunter2@127.0.0.1:1/b"}, "FAIL", []string{"refused"}},
		{"redis required", redis, []string{noRedis, "FENCED_TEST_REQUIRE=postgres,redis"}, "FAIL", []string{"FENCED_TEST_REQUIRE"}},
		{"all required", postgres, []string{noPostgres, "FENCED_TEST_REQUIRE=all"}, "FAIL", []string{"FENCED_TEST_REQUIRE"}},
		{"another required", redis, []string{noRedis, "FENCED_TEST_REQUIRE=postgres"}, "SKIP", nil},
		{"pinned to url", redis, []string{"FENCED_TEST_MODE=url"}, "SKIP", []string{"FENCED_TEST_REDIS_URL is not set"}},
		{"pinned to docker", redis, []string{"FENCED_TEST_MODE=docker"}, "SKIP", []string{"FENCED_TEST_MODE=docker"}},
		{"pinned to local", redis, []string{"FENCED_TEST_MODE=local", "FENCED_TEST_REDIS_URL=redis://127.0.0.1:1"}, onLocalRedis, nil},
		{"not a mode", redis, []string{"FENCED_TEST_MODE=locale"}, "FAIL", []string{"FENCED_TEST_MODE", "locale"}},
		{"not a URL", redis, []string{"FENCED_TEST_REDIS_URL=:hunter2:"}, "FAIL", []string{"FENCED_TEST_REDIS_URL"}},
		{"unreachable", redis, []string{"FENCED_TEST_REDIS_URL=redis://127.0.0.1:1"}, "FAIL", []string{"refused"}},
		{"unreachable postgres", postgres, []string{"FENCED_TEST_POSTGRES_URL=postgres://u:hunter2@127.0.0.1:1/d"}, "FAIL", []string{"refused"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			how, output := outcome(t, c.test, c.env...)
			if how != c.want {
				t.Errorf("got %s, want %s: %s", how, c.want, output)
			}
			for _, s := range c.says {
				if !strings.Contains(output, s) {
					t.Errorf("the output does not say %q: %s", s, output)
				}
			}
			if strings.Contains(output, "hunter2") {
				t.Errorf("the output shows a password: %s", output)
			}
		})
	}
}

func TestSkipAdvisesNoURLThatTheTestCannotUse(t *testing.T) {
	t.Parallel()
	noServers := []string{"FENCED_TEST_REDIS_SERVER=/nowhere", "FENCED_TEST_POSTGRES_BIN=/nowhere", "FENCED_TEST_MYSQL_BIN=/nowhere"}
	for _, test := range []string{
		"TestPausedPostgresAnswersLater",
		"TestStandbyFollowsLagsAndIsPromoted",
		"TestKilledMySQLKeepsWhatItCommitted",
		"TestKilledRedisComesBackWithItsAppendOnlyFile",
		"TestClusterRedirectsThroughProxies",
	} {
		how, output := outcome(t, test, noServers...)
		if how != testenv.Skip || !strings.Contains(output, "install ") || strings.Contains(output, "_URL") {
			t.Errorf("%s: got %s, want a skip that advises a package and no URL: %s", test, how, output)
		}
	}
}

func TestMissingPgBouncerSkips(t *testing.T) {
	t.Parallel()
	// Pass the child a running Postgres, because it may be unable to start its own.
	postgres := "FENCED_TEST_POSTGRES_URL=" + testenv.Database(t)
	how, output := outcome(t, "TestPgBouncerPassesSessionsOn", postgres, "FENCED_TEST_PGBOUNCER=/nowhere")
	if how != testenv.Skip || !strings.Contains(output, "/nowhere") || !strings.Contains(output, "FENCED_TEST_PGBOUNCER") {
		t.Errorf("got %s, want a skip that names the path and the knob: %s", how, output)
	}
}

// Tests change the roles and settings of a private server. So NewPostgres and NewMySQL must never
// return the shared server that FENCED_TEST_*_URL names.
func TestOwnServerIsNeverTheServerOfAURL(t *testing.T) {
	t.Run("Postgres", func(t *testing.T) {
		shared := testenv.SharedPostgres(t)
		t.Setenv("FENCED_TEST_POSTGRES_URL", shared.DirectURL(""))
		if testenv.NewPostgres(t).DirectAddr() == shared.DirectAddr() {
			t.Error("NewPostgres returned the server of the URL")
		}
	})
	t.Run("MySQL", func(t *testing.T) {
		shared := testenv.SharedMySQL(t)
		t.Setenv("FENCED_TEST_MYSQL_URL", mysqlURL(parseDSN(t, shared.DirectDSN(""))))
		if testenv.NewMySQL(t).DirectAddr() == shared.DirectAddr() {
			t.Error("NewMySQL returned the server of the URL")
		}
	})
}

func TestGivenRedis(t *testing.T) {
	t.Parallel()
	r := testenv.NewRedis(t)
	knobs := []string{"FENCED_TEST_MODE=url", "FENCED_TEST_REDIS_URL=redis://" + r.DirectAddr()}
	if how, output := outcome(t, "TestRedisRepliesKeepTheirKind", knobs...); how != "PASS" {
		t.Errorf("plain use: %s: %s", how, output)
	}
	how, output := outcome(t, "TestPausedRedisKeepsConnectionsAndAnswersLater", knobs...)
	if how != "SKIP" || !strings.Contains(output, "to pause it") {
		t.Errorf("pausing what is not ours: %s: %s", how, output)
	}
	how, output = outcome(t, "TestRedisStartsEmptyAndApart", knobs...)
	if how != "SKIP" || !strings.Contains(output, "another test") {
		t.Errorf("two servers of one: %s: %s", how, output)
	}
	if n := r.Do(t, "DBSIZE"); n != int64(0) {
		t.Errorf("tests left %v keys", n)
	}
	r.Do(t, "SET", "precious", "data")
	if how, output := outcome(t, "TestProxyCutRepliesExecutesOnceUnanswered", knobs...); how != "FAIL" || !strings.Contains(output, "empty") {
		t.Errorf("a server with data: %s: %s", how, output)
	}
	if got := r.Do(t, "GET", "precious"); got != "data" {
		t.Errorf("precious is %v, want data", got)
	}
	r.Do(t, "SWAPDB", "0", "3")
	if how, output := outcome(t, "TestRedisRepliesKeepTheirKind", knobs...); how != "FAIL" || !strings.Contains(output, "empty") {
		t.Errorf("data in database 3: got %s, want a failure that asks for an empty server: %s", how, output)
	}
	r.Do(t, "SWAPDB", "0", "3")
	if got := r.Do(t, "GET", "precious"); got != "data" {
		t.Errorf("precious of database 3 is %v, want data", got)
	}
}

func TestGivenPostgresWithAPassword(t *testing.T) {
	t.Parallel()
	p := testenv.NewPostgres(t)
	p.Do(t, "", `CREATE ROLE app LOGIN SUPERUSER PASSWORD 'two words'`)
	file := p.Do(t, "", "SHOW hba_file")[0][0]
	p.Do(t, "", `COPY (VALUES ('host all app all scram-sha-256'), ('host all all all trust')) TO '`+file+`'`)
	p.Do(t, "", "SELECT pg_reload_conf()")
	knob := func(password string) string {
		return "FENCED_TEST_POSTGRES_URL=postgres://app:" + password + "@" + p.DirectAddr() + "/postgres"
	}
	testenv.Eventually(t, soon, "the reload", func() bool { return len(p.Do(t, "", "SELECT 1 FROM pg_hba_file_rules")) == 2 })
	for _, test := range []string{"TestDatabasesAreEmptyAndApart", "TestDatabaseIsDroppedWithItsTest"} {
		if how, output := outcome(t, test, "FENCED_TEST_MODE=url", knob("two%20words")); how != "PASS" {
			t.Errorf("%s: got verdict %s, want PASS: %s", test, how, output)
		}
	}
	how, output := outcome(t, "TestDatabaseIsDroppedWithItsTest", "FENCED_TEST_MODE=url", knob("hunter2"))
	if how != "FAIL" || !strings.Contains(output, "28P01") || strings.Contains(output, "hunter2") {
		t.Errorf("a wrong password: %s: %s", how, output)
	}
	how, output = outcome(t, "TestPausedPostgresAnswersLater", "FENCED_TEST_MODE=url", knob("two%20words"))
	if how != "SKIP" || !strings.Contains(output, "a server of its own") {
		t.Errorf("pausing what is not ours: %s: %s", how, output)
	}
}
