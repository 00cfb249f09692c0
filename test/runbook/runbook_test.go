// Package runbook_test provokes common server failures, and checks that the runbook lists their
// error messages. Package conventions checks that the listed messages exist in the source.
package runbook_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

func TestMain(m *testing.M) { testenv.MainWaiting(m) }

const patience = time.Minute

// Links to the sections that the runbook's table can point to.
const (
	cannotTake   = "#a-job-cannot-take-its-lock"
	doesNotStart = "#a-job-does-not-start"
	lockLost     = "#a-lock-is-lost"
	dataLost     = "#redis-lost-its-data"
	stale        = "#a-fence-is-stale"
	unknown      = "#an-outcome-is-unknown"
	workFails    = "#a-store-fails-during-a-job"
	released     = "#work-outlives-its-lock"
	lostColumn   = "#a-protected-table-has-lost-its-column"
	migrating    = "#another-role-owns-the-schema"
	idle         = "production.md#idle-transactions"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

var quotation = regexp.MustCompile("\"[^\"]+\"|`[^`]+`")

// firstRow returns the first row of the runbook's table that quotes a part of message, or "".
func firstRow(t *testing.T, message string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/runbook.md")
	must(t, err)
	table, _, _ := strings.Cut(string(page), "\n## ")
	for _, row := range regexp.MustCompile(`(?m)^\| .*`).FindAllString(table, -1) {
		firstCell, _, _ := strings.Cut(row, " | ")
		for _, quoted := range quotation.FindAllString(firstCell, -1) {
			if strings.Contains(message, quoted[1:len(quoted)-1]) {
				return row
			}
		}
	}
	return ""
}

// wantSection checks that the runbook's table of errors sends a user with this message to section.
// It then runs d, which is required if the user is told to run "fenced check".
func wantSection(t *testing.T, message, section string, d diagnosis) {
	t.Helper()
	t.Log(message)
	row := firstRow(t, message)
	if !strings.Contains(row, "("+section+")") {
		t.Errorf("got the row %q, want one that leads to %s", row, section)
	}
	if d != nil {
		d()
	} else if strings.Contains(message+row, "fenced check") || section == cannotTake {
		t.Error("the reader is sent to fenced check, but the test does not say what that must find")
	}
}

// diagnosis runs "fenced check", and fails the test unless the output names the failure's cause.
type diagnosis func()

// Patterns for the output of "fenced check" when a server is down.
const (
	redisIsDown    = `critical connection \(Redis\)`
	databaseIsDown = `critical connection \((Postgres|MySQL)\)`
)

// newPostgres returns the address of a migrated database with the table stock, and its proxy.
func newPostgres(t *testing.T) (string, *testenv.Proxy) {
	t.Helper()
	server := testenv.SharedPostgres(t)
	db := testdb.New(t, server)
	server.Do(t, db, "CREATE TABLE stock (n int)")
	proxy, err := testenv.NewProxy(server.DirectAddr())
	must(t, err)
	t.Cleanup(func() { _ = proxy.Close() })
	return strings.Replace(server.DirectURL(db), server.DirectAddr(), proxy.Addr(), 1), proxy
}

func newMySQL(t *testing.T) (string, *testenv.Proxy) {
	t.Helper()
	server := testenv.SharedMySQL(t)
	name := server.NewDatabase(t)
	server.Do(t, name, migrations.UpSQL()+"CREATE TABLE stock (n int)")
	return testenv.ProxyMySQL(t, server.DirectDSN(name))
}

// redisOutages are ways to make Redis unable to grant locks, each with the expected output of
// "fenced check".
var redisOutages = map[string]struct {
	finding string
	begin   func(*testing.T, *testenv.Redis)
}{
	"is down": {redisIsDown, func(_ *testing.T, r *testenv.Redis) { r.Proxy.Refuse() }},
	"is full": {"critical.*maxmemory", func(t *testing.T, r *testenv.Redis) {
		t.Helper()
		r.Do(t, "CONFIG", "SET", "maxmemory", "1")
	}},
	"lacks replicas": {"critical.*NOREPLICAS.*\n.*min-replicas-to-write", func(t *testing.T, r *testenv.Redis) {
		t.Helper()
		r.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	}},
	"wants a password": {"critical.*(NOAUTH|password)", func(t *testing.T, r *testenv.Redis) {
		t.Helper()
		r.Do(t, "CONFIG", "SET", "requirepass", "new")
		r.Proxy.Reset()
	}},
}
