package faults_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const (
	// deploymentTTL is long, so that no lock expires by accident. It is also how long the services
	// may take to recover from a command.
	deploymentTTL = 20 * time.Second
	// writeEvery is the interval between the writes of each service.
	writeEvery = 50 * time.Millisecond
)

// The commands come from docs/runbook.md and docs/operating.md. The test is not parallel, because
// the short leases of "fenced rehearse" could expire under load.
func TestServicesKeepWorkingThroughTheRunbook(t *testing.T) {
	testenv.SkipIfShort(t)
	d := newDeployment(t)
	for range 3 {
		d.startLeader()
	}
	d.startBilling()
	d.wantWork("the start")

	d.run("check")
	d.run("list")
	d.run("status", leaderResource)
	d.run("migrate", "up")
	d.run("rehearse")
	d.run("rehearse", "--watch", "1s")
	d.exec("VACUUM")
	d.exec("REINDEX SCHEMA CONCURRENTLY fencedstore")
	d.evict(leaderResource, "ticks")
	d.evict(service.Resource, "accounts")
	d.release(leaderResource)
	d.release(service.Resource)
	d.forget()
	d.run("raise", "--yes")
	d.exec("SELECT fencedstore.raise()")

	d.audit()
}

// deployment is a scheduler and a billing service, with their servers. Each method that runs a
// command then waits until both services work again.
type deployment struct {
	*testing.T
	redis    *testenv.Redis
	postgres *testenv.Postgres
	db       string
	fenced   command
	logger   *slog.Logger
}

func newDeployment(t *testing.T) *deployment {
	t.Helper()
	d := &deployment{
		T:        t,
		redis:    testenv.NewRedis(t),
		postgres: testenv.NewPostgres(t),
		logger:   slog.New(slog.NewTextHandler(t.Output(), nil)),
	}
	d.db = testdb.New(t, d.postgres)
	d.fenced = newCommand(t, "--redis", d.redis.DirectAddr(), "--postgres", d.url(), "--ttl", deploymentTTL.String())
	d.postgres.Do(t, d.db, "CREATE TABLE ticks (id bigserial PRIMARY KEY, fence_id bigint NOT NULL)")
	d.postgres.Do(t, d.db, service.Schema)
	// Leave 12,000 days unbilled, so that the billing job is still running during every command.
	d.postgres.Do(t, d.db, "INSERT INTO accounts VALUES (1, 'a@example.com', current_date - 12000, 10, 0)")
	return d
}

func (d *deployment) url() string { return d.postgres.DirectURL(d.db) }

func (d *deployment) check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *deployment) newRedisClient() *redis.Client {
	rdb := redis.NewClient(&redis.Options{Addr: d.redis.DirectAddr()})
	d.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

// serve starts a service, which must run until the test ends.
func (d *deployment) serve(run func(context.Context) error) {
	var running sync.WaitGroup
	d.Cleanup(running.Wait)
	running.Go(func() {
		err := run(d.Context())
		if d.Context().Err() == nil {
			d.Errorf("a service has ended with %v", err)
		}
	})
}

// startLeader starts a replica of the scheduler. Its task logs errors, but never steps down.
func (d *deployment) startLeader() {
	d.Helper()
	db, err := postgres.OpenSQL("pgx", d.url(), &postgres.ConnectorOptions{Strict: true})
	d.check(err)
	d.Cleanup(func() { _ = db.Close() })
	db.SetMaxOpenConns(maxConns)
	store, err := postgres.NewSQL(db, nil)
	d.check(err)
	locker, err := fencedlock.New(d.newRedisClient(), &fencedlock.Options{TTL: deploymentTTL, Stores: []fencedstore.Claimer{store}, Logger: d.logger})
	d.check(err)
	d.Cleanup(func() { _ = locker.Close() })
	task := func(ctx context.Context) error {
		f, err := fencedstore.FromContext(ctx)
		if err == nil {
			_, err = db.ExecContext(ctx, "INSERT INTO ticks (fence_id) VALUES ($1)", f.ID)
		}
		if err != nil {
			d.logger.ErrorContext(ctx, "the task failed", "err", err)
		}
		return err
	}
	d.serve(func(ctx context.Context) error {
		return leadScheduler(ctx, locker, gocron.DurationJob(writeEvery), task)
	})
}

// leadScheduler is a short form of the leader in examples/gocron.
func leadScheduler(ctx context.Context, locker *fencedlock.Locker, schedule gocron.JobDefinition, task func(context.Context) error) error {
	return locker.Elect(ctx, leaderResource, nil, func(ctx context.Context, _ fencedstore.Fence) error {
		s, err := gocron.NewScheduler()
		if err != nil {
			return err
		}
		_, err = s.NewJob(schedule, gocron.NewTask(task), gocron.WithContext(ctx))
		if err != nil {
			return errors.Join(err, s.Shutdown())
		}
		s.Start()
		<-ctx.Done()
		return s.Shutdown()
	})
}

// startBilling starts the billing service. It has only one replica, because a second one could take
// over and hide a failure to recover.
func (d *deployment) startBilling() {
	d.Helper()
	pool, err := pgxpool.New(d.Context(), d.url())
	d.check(err)
	d.Cleanup(pool.Close)
	mailer := func(context.Context, service.Email) error { return nil }
	job, locker, err := service.New(d.Context(), d.newRedisClient(), pool, mailer, fencedlock.Options{TTL: deploymentTTL, Logger: d.logger})
	d.check(err)
	d.Cleanup(func() { _ = locker.Close() })
	job.Ledger = slowLedger{job.Ledger}
	d.serve(func(ctx context.Context) error {
		service.Nightly(ctx, job.Run)
		return nil
	})
}

// slowLedger pauses between invoices.
type slowLedger struct{ service.Ledger }

func (l slowLedger) Account(ctx context.Context, id int64) (service.Account, error) {
	rest(ctx, writeEvery)
	return l.Ledger.Account(ctx, id)
}

func (d *deployment) count(from string) int {
	d.Helper()
	n, err := strconv.Atoi(d.postgres.Do(d, d.db, "SELECT count(*) FROM "+from)[0][0])
	d.check(err)
	return n
}

// wantWork waits until each service has written two more rows. One row would prove nothing, since
// its write may have begun before the command.
func (d *deployment) wantWork(after string) {
	d.Helper()
	ticks, invoices := d.count("ticks"), d.count("invoices")
	testenv.Eventually(d, deploymentTTL, "a leader writes after "+after, func() bool { return d.count("ticks") >= ticks+2 })
	testenv.Eventually(d, deploymentTTL, "billing goes on after "+after, func() bool { return d.count("invoices") >= invoices+2 })
}

func (d *deployment) run(args ...string) {
	d.Helper()
	ctx, cancel := context.WithTimeout(d.Context(), patience)
	defer cancel()
	_, err := d.fenced.run(ctx, args...)
	d.check(err)
	d.wantWork("fenced " + strings.Join(args, " "))
}

func (d *deployment) exec(statement string) {
	d.Helper()
	d.postgres.Do(d, d.db, statement)
	d.wantWork(statement)
}

var endedASession = regexp.MustCompile(`Sessions ended: [1-9]`)

// evict runs "fenced evict" on the named lock, and checks that the services recover.
func (d *deployment) evict(name, table string) {
	d.Helper()
	conn, err := pgx.Connect(d.Context(), d.url())
	d.check(err)
	defer func() { _ = conn.Close(d.Context()) }()
	// Block the holder's transaction, so that there is a session to evict.
	_, err = conn.Exec(d.Context(), "BEGIN; LOCK TABLE "+table)
	d.check(err)
	repeatUntilDone(d.T, func(ctx context.Context) error {
		out, err := d.fenced.run(ctx, "evict", name, "--yes")
		if err == nil && !endedASession.MatchString(out) {
			return fmt.Errorf("no session was ended: %s", out)
		}
		return err
	})
	_, err = conn.Exec(d.Context(), "ROLLBACK")
	d.check(err)
	d.wantWork("fenced evict " + name)
}

func (d *deployment) release(name string) {
	d.Helper()
	d.check(d.fenced.release(d.Context(), name))
	d.wantWork("fenced release " + name)
}

// forget backdates all marks by 31 days, and deletes them with "fenced forget".
func (d *deployment) forget() {
	d.Helper()
	d.postgres.Do(d, d.db, "UPDATE fencedstore.fence SET claimed_at = now() - interval '31 days'")
	repeatUntilDone(d.T, func(ctx context.Context) error {
		_, err := d.fenced.run(ctx, "forget", "--older-than", "30d", "--yes")
		d.check(err)
		if n := d.count("fencedstore.fence WHERE claimed_at < now() - interval '30 days'"); n > 0 {
			return fmt.Errorf("%d marks were in use", n)
		}
		return nil
	})
	d.wantWork("fenced forget")
}

func (d *deployment) audit() {
	d.Helper()
	const terms = 5 // the first term, plus one each for release, forget and the two raises
	if got := d.count("(SELECT DISTINCT fence_id FROM ticks) terms"); got != terms {
		d.Errorf("leaders wrote in %d terms, want %d", got, terms)
	}
	for what, from := range map[string]string{
		"writes of a deposed leader": "(SELECT fence_id < lag(fence_id) OVER (ORDER BY id) AS stale FROM ticks) t WHERE stale",
		"wrong balances":             "accounts WHERE balance <> (SELECT sum(amount) FROM invoices)",
		"accounts that lack a night": "accounts WHERE (SELECT max(night) - opened + 1 <> count(*) FROM invoices)",
	} {
		if n := d.count(from); n > 0 {
			d.Errorf("got %d %s, want none", n, what)
		}
	}
	if d.count("outbox WHERE sent_at IS NOT NULL") == 0 {
		d.Error("no email was sent")
	}
}
