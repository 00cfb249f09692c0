package postgres_test

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgtest"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(withExampleDatabase{m}) }

// databaseExamples are the examples that connect to DATABASE_URL.
var databaseExamples = []string{"ExampleOpenSQL", "ExampleStore_InTx", "ExampleStore_RepoWith"}

const exampleTables = `create table account (id bigint primary key, balance bigint not null);
	insert into account values (1, 100), (2, 100), (3, 100)`

// withExampleDatabase runs the tests with DATABASE_URL set to a migrated database. If there is no
// database, it adds databaseExamples to -test.skip, because an example cannot skip itself.
type withExampleDatabase struct{ m *testing.M }

func (w withExampleDatabase) Run() int {
	flag.Parse()
	tb := &mainTB{}
	ready := false
	if wantsDatabaseExamples() {
		tb.run(func() {
			url := pgtest.Database(tb)
			pgtest.Exec(tb, pgtest.OpenPool(tb, url), exampleTables)
			pgtest.Must(tb, os.Setenv("DATABASE_URL", url))
			ready = true
		})
	}
	if !ready {
		skip := "^(" + strings.Join(databaseExamples, "|") + ")$"
		if given := flagValue("test.skip"); given != "" {
			skip = given + "|" + skip
		}
		_ = flag.Set("test.skip", skip) // cannot fail for a string flag
	}
	code := w.m.Run()
	for _, cleanup := range slices.Backward(tb.cleanups) {
		tb.run(cleanup)
	}
	if tb.failed {
		return max(code, 1)
	}
	return code
}

// wantsDatabaseExamples reports whether the test flags select any of databaseExamples. Other runs
// need not start a server for them.
func wantsDatabaseExamples() bool {
	run, err := regexp.Compile(flagValue("test.run"))
	return flagValue("test.list") == "" && err == nil && slices.ContainsFunc(databaseExamples, run.MatchString)
}

func flagValue(name string) string { return flag.Lookup(name).Value.String() }

// mainTB is a minimal testing.TB, so that TestMain can call test helpers.
type mainTB struct {
	testing.TB
	cleanups []func()
	failed   bool
}

// run calls fn in a new goroutine and waits for it, because Fatal and Skip exit their goroutine.
func (tb *mainTB) run(fn func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		fn()
	}()
	<-done
}

func (*mainTB) Helper()                  {}
func (*mainTB) Context() context.Context { return context.Background() }
func (tb *mainTB) Cleanup(fn func())     { tb.cleanups = append(tb.cleanups, fn) }
func (tb *mainTB) Fatal(args ...any)     { tb.Fatalf("%s", fmt.Sprint(args...)) }

func (tb *mainTB) Errorf(format string, args ...any) {
	tb.failed = true
	log.Printf("database of the examples: "+format, args...)
}

func (tb *mainTB) Fatalf(format string, args ...any) {
	tb.Errorf(format, args...)
	runtime.Goexit()
}

func (*mainTB) Skip(args ...any) {
	log.Print("skipping the examples that need a database: ", fmt.Sprint(args...))
	runtime.Goexit()
}
