package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/cmd/fenced/internal/child"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const within = time.Minute

// jobSearchTimeoutVariable sets jobSearchTimeout in the test binary when it acts as "fenced".
const jobSearchTimeoutVariable = "TEST_JOB_SEARCH_TIMEOUT"

// TestMain lets the test binary act as "fenced" or "mysql-job" when it is run under that name.
func TestMain(m *testing.M) {
	child.Main()
	if filepath.Base(os.Args[0]) == "fenced" {
		if timeout, err := time.ParseDuration(os.Getenv(jobSearchTimeoutVariable)); err == nil {
			jobSearchTimeout = timeout
		}
		main()
	}
	if filepath.Base(os.Args[0]) == "mysql-job" {
		os.Exit(mysqlJob())
	}
	testenv.MainWaiting(m)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// shell runs command lines in a folder of its own, with fenced on the PATH.
type shell struct {
	t     *testing.T
	dir   string
	env   []string
	redis *testenv.Redis
	db    string
}

func newShell(t *testing.T) *shell {
	t.Helper()
	s := &shell{t: t, dir: t.TempDir(), redis: testenv.NewRedis(t)}
	self, err := os.Executable()
	must(t, err)
	must(t, os.Symlink(self, filepath.Join(s.dir, "fenced")))
	s.env = []string{"PATH=" + s.dir + ":" + os.Getenv("PATH"), "GORACE=atexit_sleep_ms=0", "FENCED_REDIS=" + s.redis.DirectAddr()}
	return s
}

// withPostgres adds a database with a table t that only holders of the lock "job" may write.
func (s *shell) withPostgres() *shell {
	server := testenv.SharedPostgres(s.t)
	s.db = testdb.New(s.t, server)
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL(s.db))
	s.sql("create table t (v text); select fencedstore.protect('t', 'job')")
	return s
}

// proxyPostgres sends the command's connections to Postgres through a new proxy.
func (s *shell) proxyPostgres() *testenv.Proxy {
	s.t.Helper()
	server := testenv.SharedPostgres(s.t)
	proxy, err := testenv.NewProxy(server.DirectAddr())
	must(s.t, err)
	s.t.Cleanup(func() { _ = proxy.Close() })
	s.env = append(s.env, "FENCED_POSTGRES="+strings.Replace(server.DirectURL(s.db), server.DirectAddr(), proxy.Addr(), 1))
	return proxy
}

func (s *shell) sql(query string) string {
	s.t.Helper()
	return fmt.Sprint(testenv.SharedPostgres(s.t).Do(s.t, s.db, query))
}

func (s *shell) write(name, text string) {
	s.t.Helper()
	must(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text+"\n"), 0o755))
}

// shellWords quotes each word for the shell, because a program's path may contain spaces.
func shellWords(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	return strings.Join(quoted, " ")
}

// manualBlock returns the first code block of the manual that contains text.
func manualBlock(t *testing.T, text string) string {
	t.Helper()
	return pageBlock(t, "../../docs/command.md", text)
}

func pageBlock(t *testing.T, page, text string) string {
	t.Helper()
	manual, err := os.ReadFile(page)
	must(t, err)
	for _, m := range regexp.MustCompile("(?s)```\\w*\n(.*?)```").FindAllStringSubmatch(string(manual), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("the manual has no block with %q", text)
	return ""
}

func (s *shell) command(line string) *exec.Cmd {
	for _, tool := range []string{"jq", "openssl", "pgrep"} {
		if !strings.Contains(line, tool+" ") {
			continue
		}
		if _, err := exec.LookPath(tool); err != nil {
			testenv.Missing(s.t, tool, err.Error())
		}
	}
	cmd := exec.CommandContext(s.t.Context(), "bash", "-o", "pipefail", "-c", line)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

// start runs a command line in the background, and waits until it prints the given text.
func (s *shell) start(line, ready string) *testenv.Process {
	s.t.Helper()
	p := testenv.Start(s.t, s.command("exec "+line))
	s.await(p, ready)
	return p
}

func (s *shell) await(p *testenv.Process, text string) {
	s.t.Helper()
	defer func() {
		if s.t.Failed() {
			s.t.Logf("output: %q", p.Output())
		}
	}()
	testenv.Eventually(s.t, within, "the output has "+text, func() bool { return strings.Contains(unwrapped(p), text) })
}

var continuation = regexp.MustCompile(`\n {9,}(remedy: )?`)

// unwrapped returns the output of p with wrapped lines joined again.
func unwrapped(p *testenv.Process) string {
	return continuation.ReplaceAllStringFunc(p.Output(), func(start string) string {
		if strings.HasSuffix(start, "remedy: ") {
			return start
		}
		return " "
	})
}

// wantExit waits for p, and checks its exit code and output. The output must contain no password or
// terminal escape.
func (s *shell) wantExit(p *testenv.Process, code int, pattern string) {
	s.t.Helper()
	_ = p.Wait(s.t, 2*within)
	out := unwrapped(p)
	if p.ExitCode() != code || !regexp.MustCompile("(?s)"+pattern).MatchString(out) || strings.Contains(out, "sesame") || strings.ContainsAny(out, "\x1b\u009b") {
		s.t.Errorf("got exit %d and %.2000q, want %d and %s", p.ExitCode(), out, code, pattern)
	}
	if strings.Contains(out, "Lock.Context") {
		s.t.Errorf("got %.2000q, with advice that is for Go programs", out)
	}
}

func (s *shell) want(line string, code int, pattern string) {
	s.t.Helper()
	s.wantExit(testenv.Start(s.t, s.command(line)), code, pattern)
}

func TestInputAsTyped(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	_, port, _ := strings.Cut(s.redis.DirectAddr(), ":")
	c, err := pgconn.ParseConfig(testenv.SharedPostgres(t).DirectURL(s.db))
	must(t, err)
	s.want(fmt.Sprintf(`fenced status job --redis $' localhost:%s\r\n' --postgres " host=%s port=%d user=%s password='%s' dbname=%s "`,
		port, c.Host, c.Port, c.User, c.Password, s.db), 0, "free.*mark")
	address := strings.SplitN(testenv.SharedPostgres(t).DirectURL(s.db), "://", 2)[1]
	for _, spelling := range []string{`'"postgres://%s"'`, "'POSTGRES://%s'", "'postgresql+psycopg2://%s'"} {
		s.want("fenced status job --redis valkey://$FENCED_REDIS --postgres "+fmt.Sprintf(spelling, address), 0, "free.*mark")
	}
	s.want("fenced run job --ttl 5 -- true", 125, "unit is missing")
	s.want("FENCED_TTL=5 fenced list", 1, "FENCED_TTL: the unit is missing")
	s.want("fenced run job true", 125, "NAME -- COMMAND")
	s.want("fenced list --redis rediss://$FENCED_REDIS?dial_timeout=1s", 1, "(?i)TLS")
	s.want("FENCED_REDIS= fenced list", 1, "--redis or FENCED_REDIS")
	s.want("fenced list --redis $FENCED_REDIS,$FENCED_REDIS", 1, "need --quorum")
	s.want("fenced migrate", 1, "usage")
	s.want("fenced migrate down", 1, "unknown command")
	s.want("fenced --version && fenced completion bash | bash -n", 0, "^fenced version")
}

func TestCommandWorksWithOnlyFIPSAlgorithms(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.env = append(s.env, "GODEBUG=fips140=only")
	s.want("fenced run job --once key -- echo ran && fenced runs", 0, "^ran\n.*job +succeeded")
}

func TestPasswordsAreNotPrinted(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("FENCED_REDIS=:sesame@$FENCED_REDIS fenced list --help", 0, "--redis")
	for _, args := range []string{
		"list --redis u:sesame@$FENCED_REDIS", "list --redis u:sesame/x@$FENCED_REDIS", "check --json --redis u:sesame@$FENCED_REDIS",
		"list -redis=:sesame@$FENCED_REDIS", "check redis://:sesame@$FENCED_REDIS", "check 'password = sesame'",
		`status job --postgres '"postgres://u:sesame@127.0.0.1:1/db?sslmode=disable"'`, "check --postgres 'POSTGRES://u:sesame@127.0.0.1:1/db?sslmode=disable'",
		"check --json --postgres 'postgresql+psycopg2://u:sesame@127.0.0.1:1/db?sslmode=disable'", "check --postgres postgres://u:a@sesame@127.0.0.1:1/db",
		"check --postgres 'host=127.0.0.1 port=1 user= password=sesame'", "check 'u:open sesame@h'", "list --ttl postgres://u:sesame@h",
		"raise --postgres 'password=open sesame'", "raise --postgres u:sesame@127.0.0.1:port",
	} {
		s.want("PGHOST=127.0.0.1 PGPORT=1 fenced "+args, 1, ".")
	}
	s.want("fenced run job -- PGPASSWORD=sesame psql; fenced run job -- 'psql password=sesame'; fenced status job", 0, `PASSWORD=\*\*\*.*password=\*\*\*`)
	s.want("fenced status postgres://u:sesame@h; fenced status postgres://u:sesame@h --json | jq -r .name", 0, `u:\*\*\*@h.*u:\*\*\*@h`)
}

// fenced scans the job's arguments for passwords to redact. That scan must not be quadratic: 10
// times the URLs may cost at most 30 times the CPU time.
func TestStartGrowsLinearlyWithTheJobsURLs(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t)
	cpuTime := func(urls int) time.Duration {
		cmd := s.command(fmt.Sprintf("exec fenced run job -- true https://user:secret-{1..%d}@host/path", urls))
		must(t, cmd.Run())
		return cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	}
	if small, large := cpuTime(500), cpuTime(5000); large > 30*small {
		t.Errorf("500 URLs take %v, and 5,000 take %v", small, large)
	}
}

// deployments has a function per Redis topology, which starts it and returns its FENCED_* settings.
var deployments = map[string]func(s *shell) string{
	"cluster": func(s *shell) string { return "FENCED_REDIS=" + testenv.NewRedisCluster(s.t, 3)[0].Addr() },
	"cluster seeds": func(s *shell) string {
		return "FENCED_REDIS=" + strings.Join(testenv.Addrs(testenv.NewRedisCluster(s.t, 3)[:2]...), "?addr=")
	},
	"sentinel": func(s *shell) string {
		return "FENCED_REDIS=" + testenv.NewSentinels(s.t, 1, 1).Sentinels[0].Addr() + "?master_name=" + testenv.SentinelMaster
	},
	"quorum": func(s *shell) string {
		s.redis.Kill(s.t)
		return "FENCED_QUORUM=1 FENCED_QUORUM_PERSIST=1 FENCED_REDIS+=," + testenv.NewRedis(s.t).Addr() + "," + testenv.NewRedis(s.t).Addr()
	},
	"mutual TLS": func(s *shell) string {
		port, err := testenv.NewPort()
		must(s.t, err)
		s.t.Cleanup(port.Release)
		s.want("openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out cert -subj /CN=test -addext subjectAltName=IP:127.0.0.1", 0, "")
		testenv.NewRedis(s.t, "--tls-port", fmt.Sprint(port.Number), "--tls-cert-file", s.dir+"/cert", "--tls-key-file", s.dir+"/key", "--tls-ca-cert-file", s.dir+"/cert")
		s.want("fenced list --redis "+port.Addr(), 1, "write rediss://")
		s.want("fenced list --redis rediss://"+port.Addr(), 1, "unknown authority")
		return "FENCED_REDIS_CA=cert FENCED_REDIS_CERT=cert FENCED_REDIS_KEY=key FENCED_REDIS=rediss://" + port.Addr()
	},
}

func TestDeployments(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for name, env := range deployments {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			export := "export " + env(s) + "; "
			s.want(export+"fenced run a -- fenced run b -- fenced run c --prefix other: -- fenced list --json | jq -r .name | sort", 0, "(^|\n)a\nb\n$")
			s.want(export+"for i in 1 2; do fenced run d -q --once key -- echo $i 2>/dev/null; done; fenced status d --json | jq .last_run.exit_code", 0, "^1\n0\n$")
			s.want(export+"fenced run e -- false 2>/dev/null; fenced runs --json | jq -j '.name, (.failures | length)'", 0, "^a0b0d0e1$")
		})
	}
}
