package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/userinput"
)

const (
	prefix  = "billing-example:" // starts every Redis key of the demo
	maxRuns = 5
	// namespace prefixes the demo's resource names, so that they cannot collide with those of a
	// real billing service in the same database.
	namespace      = "examples/"
	ledgerResource = namespace + service.Resource
)

// workerConfig configures a worker. The URLs may contain passwords, so a child process gets the
// config through its environment, which other users cannot read.
type workerConfig struct {
	N                            int
	StallAt                      int64 // the account at which to stall, or 0
	Mode                         string
	TTL                          time.Duration
	Unsafe                       bool
	Redis, Postgres, S3, MailURL string
}

// worker runs the service, and reports its steps. It belongs to one goroutine.
type worker struct {
	workerConfig
	emit        func(step)
	awake, done <-chan struct{} // closing awake ends the stall; closing done stops the worker
	current     step
}

func (w *worker) report(k kind) {
	w.current.Kind = k
	w.emit(w.current)
}

func (w *worker) lockOptions(stores ...fencedstore.Claimer) fencedlock.Options {
	return fencedlock.Options{TTL: w.TTL, Prefix: prefix, Label: fmt.Sprint("worker ", w.N), Stores: stores}
}

// runOnServers connects, and bills the night.
func (w *worker) runOnServers(ctx context.Context) error {
	if w.Mode != modeLock {
		return w.runLockless(ctx)
	}
	opts, err := userinput.Redis(w.Redis, redis.ParseURL)
	if err != nil {
		return err
	}
	rdb := redis.NewClient(opts)
	defer func() { _ = rdb.Close() }()
	cfg, err := poolConfig(w.Postgres)
	if err != nil {
		return err
	}
	pool, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer pool.Close()
	var statements files
	var stores []fencedstore.Claimer
	if w.S3 != "" {
		if statements, err = openFiles(ctx, w.S3, w.Unsafe); err != nil {
			return err
		}
		if fenced, ok := statements.(fencedFiles); ok {
			stores = append(stores, fenced.store)
		}
	}
	job, locker, err := service.New(ctx, rdb, pool, service.HTTPMailer(w.MailURL), w.lockOptions(stores...))
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()
	if w.Unsafe {
		job.Locker = &naiveLock{rdb, w.TTL}
		job.Ledger = service.Repository{DB: pool}
	}
	if statements != nil {
		job.Ledger = withStatements{job.Ledger, statements, w.emit}
	}
	return w.runJob(ctx, job)
}

func (w *worker) runJob(ctx context.Context, job *service.Job) error {
	return w.serve(ctx, w.watch(job).Run)
}

// serve calls run through service.Nightly, always with the demo's fixed date, and reports each
// result. It stops when a run succeeds, the worker is stale, or maxRuns runs have failed.
func (w *worker) serve(ctx context.Context, run func(context.Context, time.Time) error) (err error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	runs := 0
	service.Nightly(ctx, func(ctx context.Context, _ time.Time) error {
		w.current = step{}
		err = run(ctx, night)
		w.reportEnd(err)
		runs++
		if err == nil || errors.Is(err, fencedstore.ErrStale) || runs == maxRuns {
			stop()
		}
		return err
	})
	return err
}

func (w *worker) reportEnd(err error) {
	if err == nil {
		w.report(finished)
		return
	}
	w.current.setErr(err)
	if fencedstore.IsRefused(err) || errors.Is(err, errPaused) {
		w.report(refused)
	} else {
		w.report(failed)
	}
}

// watch returns job with a Locker and a Ledger that report to w.
func (w *worker) watch(job *service.Job) *service.Job {
	return &service.Job{Locker: watchedLocker{job.Locker, w}, Ledger: watchedLedger{job.Ledger, w}, Mailer: job.Mailer}
}

type watchedLocker struct {
	service.Locker
	w *worker
}

// Do adds the demo's namespace to resource. For the ledger's lock, it also emits the "waiting" and
// "acquired" steps.
func (l watchedLocker) Do(ctx context.Context, resource string, opts *fencedlock.AcquireOptions, fn func(context.Context, fencedstore.Fence) error) error {
	if resource != service.Resource {
		return l.Locker.Do(ctx, namespace+resource, opts, fn)
	}
	l.w.report(waiting)
	return l.Locker.Do(ctx, ledgerResource, opts, func(ctx context.Context, f fencedstore.Fence) error {
		l.w.current.Fence = f.ID
		l.w.report(acquired)
		return fn(ctx, f)
	})
}

type watchedLedger struct {
	service.Ledger
	w *worker
}

// Account reads an account, and then stalls if id is the worker's StallAt. The stall ignores ctx,
// since a paused worker does not notice that it lost its lock.
func (l watchedLedger) Account(ctx context.Context, id int64) (service.Account, error) {
	l.w.current.Account = id
	a, err := l.Ledger.Account(ctx, id)
	if err != nil || id != l.w.StallAt {
		return a, err
	}
	f, _ := fencedstore.FromContext(ctx) // ctx has no fence with -unsafe, -mode once or -mode queue
	l.w.emit(step{Kind: stalled, Fence: f.ID, Account: id})
	select {
	case <-l.w.awake:
		return a, nil
	case <-l.w.done:
		return a, context.Canceled
	}
}

// Bill counts the invoices.
func (l watchedLedger) Bill(ctx context.Context, inv service.Invoice, e service.Email) error {
	err := l.Ledger.Bill(ctx, inv, e)
	if err == nil {
		l.w.current.Billed++
	}
	return err
}
