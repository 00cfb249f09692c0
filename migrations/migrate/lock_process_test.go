package migrate_test

import (
	"context"
	"io/fs"
	"testing"
	"testing/fstest"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations"
	"github.com/fenced-go/fenced/migrations/migrate"
)

func TestMain(m *testing.M) {
	migratorRole.RunIfChild()
	testenv.Main(m)
}

type migratorConfig struct {
	URL   string
	Slow  bool // runs a migration that sleeps for five seconds
	Gated bool // waits until the test releases all processes at once
}

// migratorRole is a child process that migrates, and reports the number of steps that it applied.
var migratorRole = testenv.Role[migratorConfig]{Name: "migrator", Run: func(t *testing.T, c migratorConfig, parent *testenv.Parent) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	db := open(t, c.URL)
	if c.Gated {
		if _, err := db.ExecContext(ctx, "SELECT pg_advisory_xact_lock_shared(1, 1)"); err != nil {
			t.Fatal(err)
		}
	}
	var files fs.FS = migrations.FS
	if c.Slow {
		files = fstest.MapFS{"00001_slow.sql": step("SELECT pg_sleep(5); CREATE TABLE fencedstore.slow ();")}
	}
	steps, err := migrate.UpFiles(ctx, db, files)
	if err != nil {
		t.Fatal(err)
	}
	parent.Send(len(steps))
}}

func TestTenProcessesMigrateAnEmptyDatabaseAtOnce(t *testing.T) {
	t.Parallel()
	migrateTogether(t, testenv.Database(t))
}

// goose's version table already exists here, so its creation does not serialize the processes.
func TestTenProcessesMigrateAnOldDatabaseAtOnce(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	url := testenv.Database(t)
	db := open(t, url)
	if _, err := migrate.Up(t.Context(), db); err != nil {
		t.Fatal(err)
	}
	down(t, db)
	migrateTogether(t, url)
}

func migrateTogether(t *testing.T, url string) {
	t.Helper()
	db := open(t, url)
	gate, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = gate.Rollback() }()
	if _, err := gate.ExecContext(t.Context(), "SELECT pg_advisory_xact_lock(1, 1)"); err != nil {
		t.Fatal(err)
	}
	children := make([]*testenv.Child, 10)
	for i := range children {
		children[i] = migratorRole.Start(t, migratorConfig{URL: url, Gated: true})
	}
	testenv.Eventually(t, within, "all processes are at the gate", func() bool {
		return count(t, db, sessionLocks+" AND NOT granted") == len(children)
	})
	if err := gate.Rollback(); err != nil {
		t.Fatal(err)
	}
	applied := 0
	for _, c := range children {
		if err := c.Wait(t, within); err != nil {
			t.Fatalf("a process failed: %v", err)
		}
		var steps int
		c.Receive(t, &steps)
		applied += steps
	}
	if want := len(sqlFiles(t)); applied != want {
		t.Errorf("the processes applied %d steps together, want each of %d once", applied, want)
	}
	if got := count(t, db, "SELECT count(*) - count(DISTINCT version_id) FROM "+migrations.TableName); got != 0 {
		t.Errorf("%d versions are recorded more than once", got)
	}
	if got := count(t, db, sessionLocks); got != 0 {
		t.Errorf("%d advisory locks are left", got)
	}
}

func TestKilledMigratorBlocksOthersNoLongerThanItsStatement(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	url := testenv.Database(t)
	db := open(t, url)
	c := migratorRole.Start(t, migratorConfig{URL: url, Slow: true})
	testenv.Eventually(t, within, "the migrator is inside its step", func() bool {
		return count(t, db, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()"+
			" AND query LIKE 'SELECT pg_sleep%' AND state = 'active'") == 1
	})
	c.Kill(t)
	steps, err := migrate.Up(t.Context(), db)
	if err != nil || len(steps) != len(sqlFiles(t)) {
		t.Fatalf("after a killed migrator: %v, %v", steps, err)
	}
	if count(t, db, "SELECT count(*) FROM pg_tables WHERE tablename = 'slow'") != 0 {
		t.Error("the killed migrator's step was committed")
	}
}

func TestStuckMigratorIsWaitedForAsLongAsTheContextLasts(t *testing.T) {
	t.Parallel()
	db := open(t, testenv.Database(t))
	holdLock(t, db)
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if steps, err := migrate.Up(ctx, db); err == nil || len(steps) != 0 {
		t.Fatalf("Up under another's lock: %v, %v", steps, err)
	}
	if count(t, db, "SELECT count(*) FROM pg_tables WHERE tablename = 'fence'") != 0 {
		t.Error("a migrator without the lock changed something")
	}
}
