package testenv

import (
	"errors"
	"flag"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"sync"
	"testing"
)

// shared is the one Postgres and the one MySQL of a test binary.
var shared struct {
	sync.Mutex
	main      bool // Main runs and will stop it
	postgres  *Postgres
	mysql     *MySQL
	templates []string // databases that outlive their test
}

// maxParallel bounds the tests that run at a time. What they share does not grow with the CPUs:
// a server's connections, the disk, and the virtual machine of Docker.
const maxParallel = 16

// Main runs the tests, stops the shared servers, and exits. A package that uses a shared server,
// for example through [Database], must call Main from its TestMain:
//
//	func TestMain(m *testing.M) { testenv.Main(m) }
//
// Main sets the default of -test.parallel to two tests per CPU, up to a total of 16.
//
// m is the [testing.M], or a wrapper whose Run method uses a shared server before or after it runs
// the tests.
func Main(m interface{ Run() int }) { runAndExit(m, 2) }

// MainWaiting is like [Main], but for a package whose tests mostly wait for timers. It runs eight
// parallel tests per CPU, with the same limit on the total. Under the race detector, tests need
// more CPU time, so it runs only two per CPU.
func MainWaiting(m interface{ Run() int }) {
	testsPerCPU := 8
	if Race() {
		testsPerCPU = 2
	}
	runAndExit(m, testsPerCPU)
}

// Race reports whether this binary has the race detector.
func Race() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

func runAndExit(m interface{ Run() int }, testsPerCPU int) {
	shared.Lock()
	shared.main = true
	shared.Unlock()
	// Tests with servers mostly wait. Only the default: a flag on the command line
	// is read later.
	_ = flag.Set("test.parallel", strconv.Itoa(min(testsPerCPU*runtime.GOMAXPROCS(0), maxParallel)))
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
	var errs []error
	if shared.postgres != nil {
		errs = append(errs, dropTemplates(), shared.postgres.Stop())
	}
	if shared.mysql != nil {
		errs = append(errs, shared.mysql.Stop())
	}
	return errors.Join(errs...)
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

// SharedPostgres returns the Postgres server that all tests in this binary share, and starts it on
// first use. A test that pauses, kills or changes the whole server needs [NewPostgres]. A test that
// injects a fault into the server's proxy must call [Proxy.Heal] afterwards.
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
	p.idle = make(chan *pgConn, maxIdle)
	shared.postgres = p
	return p
}

func (p *Postgres) isShared() bool { return p.idle != nil }

// Database creates an empty database on the [SharedPostgres] server, and returns a URL for it that
// bypasses the proxy. When the test ends, the connections to the database are terminated and the
// database is dropped.
func Database(tb testing.TB) string {
	tb.Helper()
	p := SharedPostgres(tb)
	return p.DirectURL(p.NewDatabase(tb))
}

// SharedMySQL is [SharedPostgres] for MySQL. A test must not change its global settings.
func SharedMySQL(tb testing.TB) *MySQL {
	tb.Helper()
	shared.Lock()
	defer shared.Unlock()
	if !shared.main {
		tb.Fatal("testenv: the package's TestMain must call testenv.Main")
	}
	if shared.mysql != nil {
		return shared.mysql
	}
	m := newMySQL(startFirst(tb, "mysql", startMySQL(nil)))
	proxy, err := open(m.srv, m.probe)
	if err != nil {
		tb.Fatalf("testenv: mysql: %v", err)
	}
	m.Proxy = proxy
	shared.mysql = m
	return m
}

// MySQLDatabase is [Database] for MySQL. It returns a DSN as [MySQL.DirectDSN] does.
func MySQLDatabase(tb testing.TB) string {
	tb.Helper()
	m := SharedMySQL(tb)
	return m.DirectDSN(m.NewDatabase(tb))
}
