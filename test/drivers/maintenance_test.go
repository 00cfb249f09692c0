package drivers_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedlock/locktest"
	"github.com/fenced-go/fenced/fencedstore"
	fencedmysql "github.com/fenced-go/fenced/fencedstore/mysql"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

// wantLockedTable checks that acquiring a lock fails with the given error class, and that the
// message names the table. It retries with longer timeouts, for slow machines.
func wantLockedTable(t *testing.T, store fencedstore.Claimer, class error, table string) {
	t.Helper()
	redis := locktest.Start(t)
	var err error
	for _, timeout := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 10 * time.Second} {
		locker := redis.Locker(t, &fencedlock.Options{Stores: []fencedstore.Claimer{store}, ClaimTimeout: timeout})
		err = locker.Do(t.Context(), fmt.Sprint("free/", timeout), nil, func(context.Context, fencedstore.Fence) error { return nil })
		if errors.Is(err, class) && strings.Contains(err.Error(), table) {
			t.Log(err)
			return
		}
	}
	t.Errorf("got %v, want %v and the table %s", err, class, table)
}

func TestClaimBehindPostgresMaintenanceNamesTheTable(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for _, command := range []string{"VACUUM FULL fencedstore.fence", "REINDEX SCHEMA fencedstore"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			forClients(t, allClients, func(w wrappertest.Client) {
				ctx := w.T.Context()
				operator := openSQL(w.T, "pgx", w.URL)
				done := make(chan error, 1)
				check(w.T, w.InTx(w.Hold(ctx, "long job", 1), func(wrappertest.Handle) error {
					go func() { done <- errorOf(operator.ExecContext(ctx, command)) }()
					testenv.Eventually(w.T, time.Minute, "the command waits", func() (waits bool) {
						const query = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation')"
						check(w.T, w.Scan(ctx, query, &waits))
						return waits
					})
					wantLockedTable(w.T, w.Store, fencedpg.ErrBusy, "fencedstore.fence")
					return nil
				}))
				check(w.T, <-done)
				w.Hold(ctx, "afterwards", 1)
			})
		})
	}
}

func TestClaimBehindMySQLMaintenanceNamesTheTable(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	for name, c := range map[string]struct {
		command, params string
		want            error
	}{
		"reads wait":          {"OPTIMIZE TABLE fenced_marks", "", context.DeadlineExceeded},
		"the server gives up": {"OPTIMIZE TABLE fenced_marks", "?lock_wait_timeout=1", &mysqldriver.MySQLError{Number: 1205}},
		"the driver gives up": {"OPTIMIZE TABLE fenced_marks", "?readTimeout=1s", mysqldriver.ErrInvalidConn},
		"only writes wait":    {"LOCK TABLES fenced_marks READ", "", fencedmysql.ErrBusy},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx := t.Context()
			server := testenv.SharedMySQL(t)
			schema := server.NewDatabase(t)
			server.Do(t, schema, mysqlmigrations.UpSQL())
			dsn := server.DirectDSN(schema)
			db, err := fencedmysql.OpenSQL("mysql", dsn, nil)
			check(t, err)
			defer func() { _ = db.Close() }()
			store, err := fencedmysql.NewSQL(db, nil)
			check(t, err)
			held := fencedstore.Fence{Resource: "long job", ID: 1, Holder: fencedstore.NewHolder()}
			check(t, store.Claim(ctx, held))
			longJob, err := db.BeginTx(fencedstore.NewContext(ctx, held), nil)
			check(t, err)

			operator := openSQL(t, "mysql", dsn)
			done := make(chan error, 1)
			go func() { done <- errorOf(operator.ExecContext(ctx, c.command)) }()
			testenv.Eventually(t, time.Minute, "the command waits, or has its lock", func() bool {
				for _, process := range server.Do(t, "", "SHOW PROCESSLIST") {
					if process[3] == schema && process[6] == "Waiting for table metadata lock" {
						return true
					}
				}
				return len(done) > 0
			})
			other, err := fencedmysql.NewSQL(openWrappedMySQL(t, dsn+c.params), nil)
			check(t, err)
			wantLockedTable(t, other, c.want, "fenced_marks")
			check(t, longJob.Commit())
			check(t, <-done)
		})
	}
}
