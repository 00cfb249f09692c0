package release_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// copyBillingService copies the service into an empty module, as its README says, and builds it.
func copyBillingService(t *testing.T) (program string) {
	t.Helper()
	const folder, mainFile = "examples/billing/service", "cmd/billingd/main.go"
	dir := t.TempDir()
	check(t, os.CopyFS(dir, os.DirFS(filepath.Join(root, folder))))
	writeFile(t, dir, mainFile, strings.Replace(readPage(t, folder+"/"+mainFile), module+"/"+folder, "example.com/service", 1))
	run(t, dir, "go", "mod", "init", "example.com/service")
	run(t, dir, "go", "mod", "edit", "-replace="+module+"="+absRoot(t))
	run(t, dir, "go", "mod", "tidy")
	if deps := run(t, dir, "go", "list", "-deps", "-test", "./..."); strings.Contains(deps, module+"/examples") {
		t.Errorf("the copy still imports the example:\n%s", deps)
	}
	run(t, dir, "go", "test", "-trimpath", ".")
	return build(t, dir, "billingd", "./cmd/billingd")
}

// mailProvider is a fake email API. It fails the first request, and never answers the third.
type mailProvider struct {
	mu       sync.Mutex
	requests []string
}

func (p *mailProvider) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.mu.Lock()
	p.requests = append(p.requests, r.Header.Get("Idempotency-Key")+" "+r.FormValue("to"))
	n := len(p.requests)
	p.mu.Unlock()
	switch n {
	case 1:
		w.WriteHeader(http.StatusServiceUnavailable)
	case 3:
		<-r.Context().Done()
	}
}

func (p *mailProvider) seen() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.requests)
}

// checkRequests expects four requests: a failed one, the two emails of the outbox in any order, and
// a retry of the unanswered one.
func (p *mailProvider) checkRequests(t *testing.T, pg *testenv.Postgres, db string) {
	t.Helper()
	var want []string
	for _, row := range pg.Do(t, db, "SELECT key || ' ' || recipient FROM outbox ORDER BY key") {
		want = append(want, fmt.Sprint(row[0]))
	}
	if got := p.seen(); len(got) != 4 || got[2] != got[3] || !slices.Equal(slices.Sorted(slices.Values(got[1:3])), want) {
		t.Errorf("the provider got %q, want a failure, %q, and the last one again", got, want)
	}
}

func TestBillingServiceRunsInAnEmptyModule(t *testing.T) {
	const within = time.Minute
	program, redis, pg := copyBillingService(t), testenv.NewRedis(t), testenv.SharedPostgres(t)
	if left := time.Until(time.Now().Truncate(24 * time.Hour).Add(24 * time.Hour)); left < within {
		<-time.After(left) // at midnight UTC the service would bill a second night
	}
	db := testdb.New(t, pg)
	provider := new(mailProvider)
	mail := httptest.NewServer(provider)
	t.Cleanup(mail.Close)
	port, err := testenv.NewPort()
	check(t, err)
	t.Cleanup(port.Release)
	start := func(env ...string) *testenv.Process {
		cmd := exec.CommandContext(t.Context(), program)
		cmd.Env = append(os.Environ(), "REDIS_URL=redis://"+redis.Addr()+"?read_timeout=1h", "DATABASE_URL="+pg.DirectURL(db), "MAIL_URL="+mail.URL, "HEALTH_ADDR="+port.Addr())
		cmd.Env = append(cmd.Env, env...)
		return testenv.Start(t, cmd)
	}

	wantFailedStart(t, start(), "schema.sql")
	wantFailedStart(t, start("MAIL_URL="+strings.TrimPrefix(mail.URL, "http://")), "MAIL_URL")
	night := time.Now().UTC().AddDate(0, 0, -1).Format(time.DateOnly)
	pg.Do(t, db, readPage(t, "examples/billing/service/schema.sql")+`INSERT INTO accounts VALUES
		(1, 'a@example.com', '`+night+`', 10, 0), (2, 'b@example.com', '`+night+`', 20, 0), (3, 'new@example.com', '9999-01-01', 30, 0)`)

	first := start()
	testenv.Eventually(t, within, "the last email hangs", func() bool { return len(provider.seen()) == 3 })
	terminateHolder(t, first, redis)

	second := start()
	testenv.Eventually(t, within, "the outbox is empty", func() bool { return len(pg.Do(t, db, "SELECT 1 FROM outbox WHERE sent_at IS NULL")) == 0 })
	awaitStatus(t, "http://"+port.Addr()+"/healthz", http.StatusOK)
	redis.Proxy.Cut()
	// The health check must fail long before the Redis client's read_timeout of one hour.
	awaitStatus(t, "http://"+port.Addr()+"/healthz", http.StatusServiceUnavailable)
	redis.Proxy.Heal()
	terminate(t, second)

	if !strings.Contains(first.Output(), "billed through="+night+" invoices=2") {
		t.Errorf("the log does not report the invoices:\n%s", first.Output())
	}
	if fsync := fmt.Sprint(pg.Do(t, db, "SHOW fsync")[0][0]); strings.Contains(first.Output(), "fsync") != (fsync == "off") {
		t.Errorf("fsync is %s, want a warning only if it is off:\n%s", fsync, first.Output())
	}
	provider.checkRequests(t, pg, db)
	if got := fmt.Sprint(pg.Do(t, db, "SELECT balance FROM accounts ORDER BY id")); got != "[[10] [20] [0]]" {
		t.Errorf("got the balances %s, want one fee for each open account", got)
	}
	checkSecondSignal(t, redis, pg, db, start)
}

// checkSecondSignal blocks the graceful shutdown with a row lock, and checks that a second SIGTERM
// kills the service.
func checkSecondSignal(t *testing.T, redis *testenv.Redis, pg *testenv.Postgres, db string, start func(...string) *testenv.Process) {
	t.Helper()
	const within = time.Minute
	conn, err := pgx.Connect(t.Context(), pg.DirectURL(db))
	check(t, err)
	defer func() { _ = conn.Close(t.Context()) }()
	pg.Do(t, db, "DELETE FROM invoices")
	// Make each new invoice wait for a row lock on accounts, without a timeout.
	pg.Do(t, db, `CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
		AS 'BEGIN PERFORM FROM accounts FOR UPDATE; RETURN NEW; END';
		CREATE TRIGGER wait BEFORE INSERT ON invoices FOR EACH ROW EXECUTE FUNCTION wait()`)
	_, err = conn.Exec(t.Context(), "BEGIN; SELECT FROM accounts FOR UPDATE")
	check(t, err)
	p := start()
	testenv.Eventually(t, within, "the invoice waits", func() bool {
		return len(pg.Do(t, db, "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'")) > 0
	})
	process, err := os.FindProcess(p.Pid())
	check(t, err)
	testenv.Eventually(t, within, "signals end the service", func() bool { return process.Signal(syscall.SIGTERM) != nil })
	if err := p.Wait(t, within); err == nil || !strings.Contains(err.Error(), "terminated") {
		t.Errorf("got %v, want an end by the second signal", err)
	}
	if redis.Do(t, "EXISTS", "fenced:{billing/ledger}:lock") != int64(1) {
		t.Error("the lock was released: the service waited for its job")
	}
}

func wantFailedStart(t *testing.T, p *testenv.Process, says string) {
	t.Helper()
	if p.Wait(t, time.Minute) == nil || !strings.Contains(p.Output(), says) {
		t.Errorf("want a failed start that names %s:\n%s", says, p.Output())
	}
}

// terminateHolder sends SIGTERM to a service that holds the outbox lock, and checks that it
// releases the lock.
func terminateHolder(t *testing.T, p *testenv.Process, redis *testenv.Redis) {
	t.Helper()
	const lock = "fenced:{billing/outbox}:lock"
	before := redis.Do(t, "EXISTS", lock)
	terminate(t, p)
	if after := redis.Do(t, "EXISTS", lock); before != int64(1) || after != int64(0) {
		t.Errorf("got %v locks before SIGTERM and %v after it, want 1 and 0", before, after)
	}
}

func terminate(t *testing.T, p *testenv.Process) {
	t.Helper()
	process, err := os.FindProcess(p.Pid())
	check(t, err)
	check(t, process.Signal(syscall.SIGTERM))
	if err := p.Wait(t, time.Minute); err != nil {
		t.Errorf("after SIGTERM: %v\n%s", err, p.Output())
	}
}

func awaitStatus(t *testing.T, url string, want int) {
	t.Helper()
	testenv.Eventually(t, time.Minute, fmt.Sprint(url, " answers ", want), func() bool {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		check(t, err)
		resp, err := (&http.Client{Timeout: 20 * time.Second}).Do(req)
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		return resp.StatusCode == want
	})
}
