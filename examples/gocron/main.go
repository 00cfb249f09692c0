// Command gocron runs gocron's tasks under a fence, in two ways. With "job", every replica has a
// scheduler, and the task takes a lock. With "leader", only the leader has a scheduler.
//
//	go run -C examples/gocron . -postgres postgres://postgres@127.0.0.1:5432/postgres -now job
//	go run -C examples/gocron . -postgres postgres://postgres@127.0.0.1:5432/postgres leader
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/go-co-op/gocron/v2"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

// schema takes a lock, because several replicas may create the table at once.
const schema = `DO $$ BEGIN
	PERFORM pg_advisory_xact_lock(hashtext('gocron_run'));
	CREATE TABLE IF NOT EXISTS gocron_run (task text NOT NULL, at timestamptz NOT NULL DEFAULT now());
END $$`

type config struct {
	redisURL    string
	postgresURL string
	mode        string // "job" or "leader"
	runNow      bool
}

// recordRun stands for your task. The fence in ctx guards its write.
func recordRun(ctx context.Context, db *sql.DB, task string) error {
	if _, err := db.ExecContext(ctx, "INSERT INTO gocron_run (task) VALUES ($1)", task); err != nil {
		return err
	}
	slog.InfoContext(ctx, "this replica has run the task", "task", task)
	return nil
}

// runScheduler runs the billing job on its schedule until ctx ends.
func runScheduler(ctx context.Context, locker *fencedlock.Locker, db *sql.DB, runNow bool) (err error) {
	s, err := gocron.NewScheduler()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Shutdown()) }()
	job, err := scheduleBilling(s, locker, func(ctx context.Context, _ fencedstore.Fence) error {
		return recordRun(ctx, db, "billing")
	})
	if err != nil {
		return err
	}
	s.Start()
	if runNow {
		if err := job.RunNow(); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

// install creates fenced's schema and the example's table. A service does this with its other
// migrations. It needs its own handle, because a strict handle refuses queries outside a lock.
func install(ctx context.Context, postgresURL string) error {
	db, err := sql.Open("pgx", postgresURL)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	_, err = db.ExecContext(ctx, schema)
	return err
}

func run(ctx context.Context, c config) error {
	if c.mode != "job" && c.mode != "leader" {
		return errors.New("usage: gocron [flags] job|leader")
	}
	redisOptions, err := redis.ParseURL(c.redisURL)
	if err != nil {
		return errors.New("-redis is not a URL such as redis://127.0.0.1:6379")
	}
	rdb := redis.NewClient(redisOptions)
	defer func() { _ = rdb.Close() }()
	if err := install(ctx, c.postgresURL); err != nil {
		return err
	}
	db, err := postgres.OpenSQL("pgx", c.postgresURL, &postgres.ConnectorOptions{Strict: true}) // refuses a task that drops its context
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		return err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()

	if c.mode == "job" {
		return runScheduler(ctx, locker, db, c.runNow)
	}
	return leadScheduler(ctx, locker, gocron.DurationJob(time.Second), func(ctx context.Context) error {
		return recordRun(ctx, db, "tick")
	})
}

func main() {
	var c config
	flag.StringVar(&c.redisURL, "redis", "redis://127.0.0.1:6379", "URL of Redis")
	flag.StringVar(&c.postgresURL, "postgres", "postgres://postgres@127.0.0.1:5432/postgres", "URL of a Postgres database")
	flag.BoolVar(&c.runNow, "now", false, "with job: also run the job at once, and not only at 04:00")
	flag.Parse()
	c.mode = flag.Arg(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, c)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}
