package migrate

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type testDatabase struct {
	*testenv.MySQL
	name, dsn string
}

func newDatabase(t *testing.T) testDatabase {
	t.Helper()
	server := testenv.SharedMySQL(t)
	name := server.NewDatabase(t)
	return testDatabase{server, name, server.DirectDSN(name)}
}

func open(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("mysql", dsn)
	must(t, err)
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// wantUp checks the results of Status and Up, and then that a second round finds nothing pending.
func wantUp(ctx context.Context, t *testing.T, db *sql.DB, pending bool) {
	t.Helper()
	for _, pending := range []bool{pending, false} {
		steps, err := Status(ctx, db)
		if want := []Step{{1, "00001_fences.sql", !pending}}; err != nil || !slices.Equal(steps, want) {
			t.Fatalf("Status: got %v, %v, want %v", steps, err, want)
		}
		var want []Step
		if pending {
			want = []Step{{1, "00001_fences.sql", true}}
		}
		if steps, err = Up(ctx, db); err != nil || !slices.Equal(steps, want) {
			t.Fatalf("Up: got %v, %v, want %v", steps, err, want)
		}
	}
}

func wantReady(t *testing.T, dsn string) {
	t.Helper()
	db, err := mysql.OpenSQL("mysql", dsn, nil)
	must(t, err)
	defer func() { _ = db.Close() }()
	store, err := mysql.NewSQL(db, nil)
	must(t, err)
	must(t, store.Check(t.Context()))
	must(t, store.Claim(t.Context(), fencedstore.Fence{Resource: "job", ID: 100, Holder: fencedstore.NewHolder()}))
}

func TestMySQLOneOfManyStartersMigrates(t *testing.T) {
	t.Parallel()
	for _, params := range []string{"", "parseTime=true", "autocommit=0", "completion_type=2", "multiStatements=true&sql_mode=%27ANSI%27"} {
		t.Run(params, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			var applied atomic.Int64
			var wg sync.WaitGroup
			for range 8 {
				db := open(t, d.dsn+"?"+params)
				wg.Go(func() {
					steps, err := Up(t.Context(), db)
					applied.Add(int64(len(steps)))
					if err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			const want = "[[fenced_marks] [fenced_state]] [[1]]"
			if got := fmt.Sprint(d.Do(t, d.name, "SHOW TABLES"), d.Do(t, d.name, "SELECT IS_FREE_LOCK("+lockName+")")); got != want || applied.Load() != 1 {
				t.Errorf("got %d steps, and tables and a free lock %s; want 1 and %s", applied.Load(), got, want)
			}
			wantReady(t, d.dsn)
		})
	}
}

func TestMySQLUpContinuesFromAnyState(t *testing.T) {
	t.Parallel()
	script := migrations.UpSQL()
	file, err := fs.ReadFile(migrations.FS, "00001_fences.sql")
	must(t, err)
	upFile, err := fs.ReadFile(migrations.UpFS(), "00001_fences.up.sql")
	must(t, err)
	statements := strings.SplitAfter(script, ";\n")
	for name, c := range map[string]struct {
		before  string
		pending bool
	}{
		"empty":              {"DO 1", true},
		"script, twice":      {script + script, false},
		"file as it is":      {string(file), false},
		"file of UpFS":       {string(upFile), false},
		"sql-migrate script": {migrations.SQLMigrateScript(), false},
		"half run":           {statements[0], true},
		"dump without data":  {script + "DELETE FROM fenced_state", true},
		"one row missing":    {script + "DELETE FROM fenced_state WHERE name = 'repeats'", true},
		"marks dropped":      {script + "DROP TABLE fenced_marks", true},
		"newer":              {script + "UPDATE fenced_state SET n = 7 WHERE name = 'version'", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			d.Do(t, d.name, c.before)
			wantUp(t.Context(), t, open(t, d.dsn), c.pending)
			wantReady(t, d.dsn)
		})
	}
}

func TestMySQLRepairKeepsMarksFloorAndVersion(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Do(t, d.name, migrations.UpSQL()+"UPDATE fenced_state SET n = 7; DELETE FROM fenced_state WHERE name = 'repeats'")
	const want = "[[7] [0] [7]] [[9]]"
	d.Do(t, d.name, "INSERT INTO fenced_marks VALUES ('a', 9, '', NOW())")
	wantUp(t.Context(), t, open(t, d.dsn), true)
	if got := fmt.Sprint(d.Do(t, d.name, "SELECT n FROM fenced_state ORDER BY name"), d.Do(t, d.name, "SELECT fence_id FROM fenced_marks")); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestMySQLPlainGooseAndUpFollowEachOther(t *testing.T) {
	t.Parallel()
	for _, gooseFirst := range []bool{true, false} {
		d := newDatabase(t)
		db := open(t, d.dsn+"?parseTime=true")
		if !gooseFirst {
			wantUp(t.Context(), t, db, true)
		}
		store, err := database.NewStore(database.DialectMySQL, "fenced_goose_version")
		must(t, err)
		p, err := goose.NewProvider("", db, migrations.FS, goose.WithStore(store))
		must(t, err)
		_, err = p.Up(t.Context())
		must(t, err)
		wantUp(t.Context(), t, db, false)
	}
}

func TestMySQLDocumentedGrantsSuffice(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	if _, err := Up(t.Context(), open(t, d.NewAccount(t, d.name, "SELECT ON *"))); !hasCode(err, codeTableDenied) || !strings.Contains(err.Error(), "needs SELECT") {
		t.Errorf("without CREATE: got %v, want error %d with %q", err, codeTableDenied, "needs SELECT")
	}
	const rights = "CREATE, SELECT, INSERT, UPDATE ON "
	wantUp(t.Context(), t, open(t, d.NewAccount(t, d.name, rights+"fenced_marks", rights+"fenced_state")), true)
	service := d.NewAccount(t, d.name, "SELECT, INSERT, UPDATE ON fenced_marks", "SELECT, UPDATE ON fenced_state")
	wantUp(t.Context(), t, open(t, service), false)
	wantReady(t, service)
}

func TestMySQLWrappedHandles(t *testing.T) {
	t.Parallel()
	fenced := fencedstore.NewContext(t.Context(), fencedstore.Fence{Resource: "job", ID: 1, Holder: fencedstore.NewHolder()})
	for _, ctx := range []context.Context{t.Context(), fenced} {
		for _, strict := range []bool{false, true} {
			db, err := mysql.OpenSQL("mysql", newDatabase(t).dsn, &mysql.ConnectorOptions{Strict: strict})
			must(t, err)
			db.SetMaxOpenConns(1)
			wantUp(ctx, t, db, true)
			wantUp(ctx, t, db, false)
			if steps, err := Status(ctx, db); err != nil || !steps[0].Applied {
				t.Errorf("Strict %v: Status: got %v and %v, want all applied", strict, steps, err)
			}
			if _, err := db.ExecContext(t.Context(), "DO 1"); errors.Is(err, fencedstore.ErrNoFence) != strict {
				t.Errorf("Strict %v: a later call without a fence: got %v, want ErrNoFence if and only if Strict is set", strict, err)
			}
			must(t, db.Close())
		}
	}
}

func TestMySQLLockHoldsUpOnlyPendingWorkInItsDatabase(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	holder, err := open(t, d.dsn).Conn(t.Context())
	must(t, err)
	defer func() { _ = holder.Close() }()
	must(t, locker{}.SessionLock(t.Context(), holder))
	db := open(t, d.dsn)
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := Up(ctx, db); !errors.Is(err, context.DeadlineExceeded) || len(d.Do(t, d.name, "SHOW TABLES")) > 0 {
		t.Errorf("got %v, want DeadlineExceeded and no table", err)
	}
	wantUp(t.Context(), t, open(t, newDatabase(t).dsn), true)
	d.Do(t, d.name, migrations.UpSQL())
	wantUp(t.Context(), t, db, false)
}

func TestMySQLBadArguments(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for _, call := range []func(context.Context, *sql.DB) ([]Step, error){Up, Status} {
		_, noContext := call(nil, open(t, d.dsn))
		_, noHandle := call(t.Context(), nil)
		_, noDatabase := call(t.Context(), open(t, d.DirectDSN("")))
		for i, err := range []error{noContext, noHandle, noDatabase} {
			if !errors.Is(err, fencedstore.ErrInvalidArgument) {
				t.Errorf("case %d: got %v, want ErrInvalidArgument", i, err)
			}
		}
	}
}
