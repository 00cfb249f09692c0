// Package queues_test hands locks over through River, a real job queue on Postgres.
package queues_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
	"github.com/riverqueue/river"
	"github.com/riverqueue/river/riverdriver/riverpgxv5"
	"github.com/riverqueue/river/rivermigrate"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

func TestMain(m *testing.M) {
	stuckWorkerRole.RunIfChild()
	testenv.Main(m)
}

const (
	within            = time.Minute
	workersPerProcess = 3 // more than the number of locks that any test holds at once
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

type servers struct{ Redis, Postgres string }

func startServers(t *testing.T) servers {
	t.Helper()
	server := testenv.SharedPostgres(t)
	db := testdb.New(t, server)
	server.Do(t, db, "create table step (seq serial, job int, stage int)")
	s := servers{testenv.NewRedis(t).Addr(), server.DirectURL(db)}
	migrator, err := rivermigrate.New(riverpgxv5.New(connect(t, s).pool), &rivermigrate.Config{Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	_, err = migrator.Migrate(t.Context(), rivermigrate.DirectionUp, nil)
	must(t, err)
	return s
}

// stage is the River message for one stage of a job. Its ticket hands over the job's lock.
type stage struct {
	Job, Stage int
	Ticket     fencedlock.Ticket
}

func (stage) Kind() string { return "stage" }

// process simulates a service that both enqueues and runs jobs.
type process struct {
	river.WorkerDefaults[stage]
	pool   *pgxpool.Pool
	store  *postgres.Store
	locker *fencedlock.Locker
	queue  *river.Client[pgx.Tx]
	// before runs under the lock, ahead of a stage's work.
	before func(context.Context, *river.Job[stage]) error
}

func connect(t *testing.T, s servers) *process {
	t.Helper()
	pool, err := pgxpool.New(t.Context(), s.Postgres)
	must(t, err)
	t.Cleanup(pool.Close)
	p := &process{pool: pool, before: func(context.Context, *river.Job[stage]) error { return nil }}
	p.store, err = postgres.New(pool, nil)
	must(t, err)
	rdb := redis.NewClient(&redis.Options{Addr: s.Redis})
	p.locker, err = fencedlock.New(rdb, &fencedlock.Options{TTL: 3 * time.Second, Stores: []fencedstore.Claimer{p.store}})
	must(t, err)
	t.Cleanup(func() { _, _ = p.locker.Close(), rdb.Close() })
	workers := river.NewWorkers()
	river.AddWorker(workers, p)
	p.queue, err = river.NewClient(riverpgxv5.New(pool), &river.Config{
		Workers: workers, Queues: map[string]river.QueueConfig{river.QueueDefault: {MaxWorkers: workersPerProcess}},
		FetchCooldown: 10 * time.Millisecond, FetchPollInterval: 50 * time.Millisecond,
		JobTimeout: 20 * time.Second, Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	return p
}

func (p *process) startWorking(t *testing.T) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	must(t, p.queue.Start(ctx))
	t.Cleanup(func() { _ = p.queue.StopAndCancel(ctx) })
}

func (*process) NextRetry(*river.Job[stage]) time.Time { return time.Now().Add(100 * time.Millisecond) }

// Work implements river.Worker as docs/handover.md advises.
func (p *process) Work(ctx context.Context, job *river.Job[stage]) (err error) {
	var done bool
	defer func() {
		cause := context.Cause(ctx)
		cancelled := errors.Is(errors.Join(err, cause), &river.JobCancelError{})
		// River does not count an attempt that snoozes, or that River interrupts while it stops.
		snoozed := errors.Is(err, &river.JobSnoozeError{})
		// River's StopAndCancel gives ctx a cause other than context.Canceled.
		stopping := errors.Is(ctx.Err(), context.Canceled) && !errors.Is(cause, context.Canceled)
		interrupted := stopping && (errors.Is(err, context.Canceled) || errors.Is(err, cause))
		last := job.Attempt >= job.MaxAttempts && !snoozed && !interrupted
		if done || cancelled || last {
			_ = p.locker.Discard(ctx, job.Args.Ticket)
		}
	}()
	done, err = p.isDone(ctx, job.Args)
	if done || err != nil {
		return err
	}
	began := false
	err = p.locker.DoTicket(ctx, job.Args.Ticket, nil, func(ctx context.Context, fences []fencedstore.Fence) error {
		began = true
		if done, err := p.isDone(ctx, job.Args); done || err != nil { // another delivery may have run meanwhile
			return err
		}
		return p.run(ctx, fences, job)
	})
	if !began && errors.Is(err, fencedlock.ErrHeld) { // snooze only if the ticket's lock is busy, not a lock that run takes
		return river.JobSnooze(rand.N(5 * time.Second))
	}
	return err
}

func (p *process) isDone(ctx context.Context, s stage) (done bool, err error) {
	err = p.pool.QueryRow(ctx, "select exists (select from step where job = $1 and stage = $2)", s.Job, s.Stage).Scan(&done)
	return done, err
}

func (p *process) run(ctx context.Context, fences []fencedstore.Fence, job *river.Job[stage]) error {
	if err := p.before(ctx, job); err != nil {
		return err
	}
	return p.runStage(ctx, fences, job.Args)
}

// runStage records a stage, and enqueues the next in the same transaction.
func (p *process) runStage(ctx context.Context, fences []fencedstore.Fence, s stage) error {
	record := func(ctx context.Context, next fencedlock.Ticket) error {
		return p.store.InTxMany(ctx, fences, func(tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "insert into step (job, stage) values ($1, $2)", s.Job, s.Stage)
			if err == nil && s.Stage < 2 {
				_, err = p.queue.InsertTx(ctx, tx, stage{s.Job, s.Stage + 1, next}, nil)
			}
			return err
		})
	}
	if s.Stage == 2 {
		return record(ctx, fencedlock.Ticket{})
	}
	return fencedlock.HandOver(ctx, time.Hour, record)
}

// submit locks names, and runs stage 0 of job, which enqueues stage 1.
func (p *process) submit(ctx context.Context, job int, names ...string) error {
	return p.locker.DoMany(ctx, names, nil, func(ctx context.Context, fences []fencedstore.Fence) error {
		return p.runStage(ctx, fences, stage{Job: job})
	})
}

func (p *process) count(t *testing.T, query string) (n int) {
	t.Helper()
	must(t, p.pool.QueryRow(t.Context(), "select count(*) from "+query).Scan(&n))
	return n
}

func (p *process) awaitEmptyQueue(t *testing.T) {
	t.Helper()
	testenv.Eventually(t, within, "all messages are done", func() bool { return p.count(t, "river_job where state <> 'completed'") == 0 })
}

func TestStagesOfAJobStayTogetherThroughRetries(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{"a"}, {"a", "b"}} {
		t.Run(fmt.Sprint(len(names), " names"), func(t *testing.T) {
			t.Parallel()
			s := startServers(t)
			for range 2 {
				worker := connect(t, s)
				worker.before = failTwice
				worker.startWorking(t)
			}
			const jobs = 6
			sender := connect(t, s)
			var senders sync.WaitGroup
			for job := range jobs {
				senders.Go(func() {
					if err := sender.submit(t.Context(), job, names...); err != nil {
						t.Error(err)
					}
				})
			}
			senders.Wait()
			sender.awaitEmptyQueue(t)
			steps, retried := sender.count(t, "step"), sender.count(t, "river_job where attempt = 3")
			mixed := sender.count(t, "(select from step group by job having max(seq) - min(seq) <> 2) as jobs")
			if steps != 3*jobs || retried != 2*jobs || mixed > 0 {
				t.Errorf("got %d steps of %d jobs, %d messages with three attempts, and %d jobs that others interrupted; "+
					"want %d steps, %d messages and no interrupted job", steps, jobs, retried, mixed, 3*jobs, 2*jobs)
			}
		})
	}
}

func failTwice(_ context.Context, job *river.Job[stage]) error {
	switch job.Attempt {
	case 1:
		return errors.New("the carrier is down")
	case 2:
		panic("a bug")
	}
	return nil
}

var stuckWorkerRole = testenv.Role[servers]{Name: "stuck worker", Run: func(t *testing.T, s servers, parent *testenv.Parent) {
	t.Helper()
	worker := connect(t, s)
	worker.before = func(_ context.Context, job *river.Job[stage]) error {
		parent.Send(job.ID)
		select {}
	}
	worker.startWorking(t)
	parent.Wait()
}}

func TestJobOfAKilledWorkerRunsAmongLaterJobs(t *testing.T) {
	t.Parallel()
	s := startServers(t)
	p := connect(t, s)
	must(t, p.submit(t.Context(), 0, "a"))
	stuck := stuckWorkerRole.Start(t, s)
	var id int64
	stuck.Receive(t, &id)
	stuck.Kill(t)
	p.startWorking(t)

	ctx, stop := context.WithCancel(t.Context())
	var senders sync.WaitGroup
	defer senders.Wait()
	defer stop()
	for first := range 3 {
		sender := connect(t, s)
		senders.Go(func() {
			for job := 1 + first; ctx.Err() == nil && job < 3000; job += 3 {
				if err := sender.submit(t.Context(), job, "a"); err != nil {
					t.Error(err)
				}
			}
		})
	}
	testenv.Eventually(t, within, "later jobs run", func() bool { return p.count(t, "step where stage = 2") > 3 })
	// Requeue the killed worker's job. River's rescuer would do so too, but runs only every 30 s.
	_, err := p.pool.Exec(t.Context(), "update river_job set state = 'available' where id = $1", id)
	must(t, err)
	testenv.Eventually(t, within, "the job is done", func() bool { return p.count(t, "step where job = 0") == 3 })
	stop()
	senders.Wait()
	p.awaitEmptyQueue(t)
	if wrong := p.count(t, "(select from step group by job having count(*) <> 3) as jobs"); wrong > 0 {
		t.Errorf("%d jobs did not run each stage once", wrong)
	}
	if refused := p.count(t, "river_job where errors <> '{}'"); refused > 0 {
		t.Errorf("%d messages were refused", refused)
	}
}
