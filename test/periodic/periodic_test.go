// Package periodic_test runs a periodic job in real processes, and harms each period's first run.
package periodic_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestMain(m *testing.M) {
	replicaRole.RunIfChild()
	testenv.Main(m)
}

const (
	ttl      = 2 * time.Second
	period   = 5 * time.Second // with the late try, time for several leases
	patience = time.Minute
)

// Each write adds one to the counter, and inserts an entry. A job's entry has its period.
const tables = `CREATE TABLE counter AS SELECT 0 AS n; CREATE TABLE entry (due bigint)`

// order tells a run, which has read the counter, how to go on.
type order string

const (
	write    order = "write"
	fail     order = "fail"
	panicNow order = "panic"
)

type replicaConfig struct{ Redis, Postgres string }

// replicaRole runs the job beside handlers on the same name. Each run sends its period to the test,
// and waits for an order.
var replicaRole = testenv.Role[replicaConfig]{Name: "replica", Run: func(t *testing.T, c replicaConfig, parent *testenv.Parent) { //nolint:thelper // it is the child's test
	ctx, stop := signal.NotifyContext(t.Context(), syscall.SIGTERM)
	defer stop()
	db, err := postgres.OpenSQL("pgx", c.Postgres, nil)
	must(t, err)
	store, err := postgres.NewSQL(db, nil)
	must(t, err)
	locker, err := fencedlock.New(redis.NewClient(&redis.Options{Addr: c.Redis}), &fencedlock.Options{TTL: ttl, Stores: []fencedstore.Claimer{store}})
	must(t, err)
	orders := make(chan order)
	go func() {
		for o := write; parent.Receive(&o); {
			orders <- o
		}
	}()
	var handlers sync.WaitGroup
	handlers.Go(func() {
		for retry.Wait(ctx, 50*time.Millisecond) {
			_ = locker.Do(ctx, "counter", nil, func(ctx context.Context, _ fencedstore.Fence) error {
				return increment(ctx, db, 0, func() order { return write })
			})
		}
	})
	job := fencedlock.Job{Name: "count", Period: period}
	err = locker.Every(ctx, "counter", job, nil, func(work context.Context, _ fencedstore.Fence, due time.Time) error {
		// Only the store may stop a run whose lock is lost.
		return increment(context.WithoutCancel(work), db, due.Unix(), func() order {
			parent.Send(due)
			select {
			case o := <-orders:
				return o
			case <-ctx.Done():
				return ""
			}
		})
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}
	handlers.Wait()
}}

// increment loses an update if another holder writes between its read and its write.
func increment(ctx context.Context, db *sql.DB, due int64, nextOrder func() order) error {
	var n int
	if err := db.QueryRowContext(ctx, "SELECT n FROM counter").Scan(&n); err != nil {
		return err
	}
	switch nextOrder() {
	case write:
		_, err := db.ExecContext(ctx, "WITH e AS (INSERT INTO entry VALUES ($2)) UPDATE counter SET n = $1", n+1, due)
		return err
	case fail:
		return errors.New("a bad item")
	case panicNow:
		panic("a bad item")
	}
	return nil // stopped early at a shutdown, as many jobs do
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// run is a run that waits for its order.
type run struct {
	replica *testenv.Child
	due     time.Time
}

func TestThreeProcessesFinishEveryPeriodAndLoseNoUpdate(t *testing.T) {
	testenv.SkipIfShort(t)
	server, database := testenv.NewRedis(t), testenv.SharedPostgres(t)
	name := testdb.New(t, database)
	database.Do(t, name, tables)
	query := func(sql string) string { return database.Do(t, name, sql)[0][0] }
	runs := make(chan run, 100)
	start := func() {
		replica := replicaRole.Start(t, replicaConfig{server.DirectAddr(), database.DirectURL(name)})
		go func() {
			for r := (run{replica: replica}); replica.TryReceive(&r.due) == nil; {
				runs <- r
			}
		}()
	}
	// nextRunAfter lets the runs of periods up to due write, and returns the first later run.
	nextRunAfter := func(due time.Time) run {
		for {
			select {
			case r := <-runs:
				if r.due.After(due) {
					return r
				}
				r.replica.Send(t, write)
			case <-time.After(patience):
				t.Fatalf("no run has followed the period %v", due)
			}
		}
	}
	for range 3 {
		start()
	}

	r := nextRunAfter(time.Now()) // a whole period
	for _, fault := range []string{"SIGKILL", "SIGTERM", "SIGSTOP", "error", "panic", "flush"} {
		harmed := r
		switch fault {
		case "SIGKILL":
			harmed.replica.Kill(t)
			start()
		case "SIGTERM":
			process, err := os.FindProcess(harmed.replica.Pid())
			must(t, err)
			must(t, process.Signal(syscall.SIGTERM))
			start()
		case "SIGSTOP":
			harmed.replica.Pause(t)
		case "error":
			harmed.replica.Send(t, fail)
		case "panic":
			harmed.replica.Send(t, panicNow)
		case "flush":
			server.Do(t, "FLUSHALL")
			retried := nextRunAfter(harmed.due.Add(-period))
			harmed.replica.Send(t, write) // too late
			runs <- retried
		}
		r = nextRunAfter(harmed.due)
		switch fault {
		case "SIGSTOP":
			harmed.replica.Resume(t)
			harmed.replica.Send(t, write) // too late
		case "SIGTERM":
			must(t, harmed.replica.Wait(t, patience))
		}
		if got := query(fmt.Sprint("SELECT count(*) FROM entry WHERE due = ", harmed.due.Unix())); got != "1" {
			t.Errorf("%s: the period has %s successes, want 1", fault, got)
		}
		if !r.due.Equal(harmed.due.Add(period)) {
			t.Errorf("%s: the period %v has followed %v", fault, r.due, harmed.due)
		}
	}
	handled := query("SELECT count(*) FROM entry WHERE due = 0")
	if lost := query("SELECT count(*) - (SELECT n FROM counter) FROM entry"); lost != "0" || handled == "0" {
		t.Errorf("%s updates were lost, beside %s of handlers", lost, handled)
	}
	t.Logf("handlers have written %s times", handled)
}
