package testenv

import (
	"crypto/rand"
	"errors"
	"flag"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// shared is the one Postgres of a test binary.
var shared struct {
	sync.Mutex
	main      bool // Main runs and will stop it
	postgres  *Postgres
	templates []string // databases that outlive their test
}

// Main runs the tests, two for each CPU at a time, stops the servers that they
// shared, and exits. A package that uses [Database] or [SharedPostgres] calls it:
//
//	func TestMain(m *testing.M) { testenv.Main(m) }
//
// m is the [testing.M], or a wrapper that uses the shared server around its Run.
func Main(m interface{ Run() int }) {
	shared.Lock()
	shared.main = true
	shared.Unlock()
	// Tests with servers mostly wait. Only the default: a flag on the command line
	// is read later.
	_ = flag.Set("test.parallel", strconv.Itoa(2*runtime.GOMAXPROCS(0)))
	code := m.Run()
	if err := stopShared(); err != nil && code == 0 {
		_, _ = os.Stderr.WriteString("testenv: " + err.Error() + "\n")
		code = 1
	}
	os.Exit(code)
}

func stopShared() error {
	shared.Lock()
	defer shared.Unlock()
	if shared.postgres == nil {
		return nil
	}
	_ = shared.postgres.Proxy.Close()
	return errors.Join(dropTemplates(), shared.postgres.srv.Stop())
}

// dropTemplates matters on a server that was given, and goes on living.
func dropTemplates() error {
	var errs []error
	for _, name := range shared.templates {
		_, err := pgExec(shared.postgres.at(shared.postgres.srv.Addr(), ""), "DROP DATABASE "+name)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// SharedPostgres is the server that all tests of this binary share, started on
// first use. A test must not pause or kill it, and heals its proxy.
func SharedPostgres(tb testing.TB) *Postgres {
	tb.Helper()
	shared.Lock()
	defer shared.Unlock()
	if !shared.main {
		tb.Fatal("testenv: the package's TestMain must call testenv.Main")
	}
	if shared.postgres != nil {
		return shared.postgres
	}
	p := newPostgres(startFirst(tb, "postgres", func(p Provider) (Server, error) { return p.Postgres(nil) }))
	proxy, err := open(p.srv, p.probe)
	if err != nil {
		tb.Fatalf("testenv: postgres: %v", err)
	}
	p.Proxy = proxy
	shared.postgres = p
	return p
}

// Database makes an empty database on the shared server and returns its URL,
// directly at the server. It is dropped when the test ends, with what is
// connected to it.
func Database(tb testing.TB) string {
	tb.Helper()
	p := SharedPostgres(tb)
	return p.DirectURL(p.NewDatabase(tb))
}

// NewDatabase makes an empty database and returns its name. It is dropped when the test ends.
func (p *Postgres) NewDatabase(tb testing.TB) string {
	tb.Helper()
	return p.copyDatabase(tb, "template1")
}

// copyDatabase is NewDatabase from a template.
func (p *Postgres) copyDatabase(tb testing.TB, template string) string {
	tb.Helper()
	name := createDatabase(tb, p, template)
	tb.Cleanup(func() { p.dropDatabase(tb, name) })
	return name
}

func createDatabase(tb testing.TB, p *Postgres, template string) string {
	tb.Helper()
	name := "fenced_test_" + strings.ToLower(rand.Text()[:12])
	p.Do(tb, "", "CREATE DATABASE "+name+" TEMPLATE "+template+p.Do(tb, "", howToCopy)[0][0])
	return name
}

func (p *Postgres) dropDatabase(tb testing.TB, name string) {
	tb.Helper()
	p.Do(tb, "", "DROP DATABASE "+name+" WITH (FORCE)")
}

// howToCopy asks for the quickest way to copy a template. Copying its files instead
// of logging each page takes two checkpoints, which are cheap where nothing is synced.
const howToCopy = "SELECT CASE WHEN current_setting('server_version_num')::int >= 150000" +
	" AND NOT current_setting('fsync')::boolean THEN ' STRATEGY file_copy' ELSE '' END"
