package fenced_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

var workerRole = testenv.Role[workerConfig]{Name: "worker", Run: runWorker}

// resource is the name that the workers lock. Each test has its own Redis and database.
const resource = "integration/counter"

type workerConfig struct {
	Name            string
	Redis, Postgres string // address, URL
	TTL, RenewEvery time.Duration
}

type request struct {
	Op operation
	N  int
}

type operation string

const (
	opAcquire        operation = "acquire"
	opRelease        operation = "release"
	opRead           operation = "read"              // returns the counter in N
	opWrite          operation = "write"             // sets the counter to N
	opIncrement      operation = "increment"         // locks, adds 1 and releases, N times
	opLockErr        operation = "lock error"        // returns Lock.Err
	opAwaitLoss      operation = "await loss"        // returns the cause that ends the lock's context
	opCheckThenWrite operation = "check, then write" // returns Lock.Err; if that is nil, waits for opContinue
	opContinue       operation = "continue"          // does the write of opCheckThenWrite
)

type result struct {
	Fence   int64
	N       int
	Err     string
	Classes []string // the keys of errorClasses that the error matches
	Code    string   // the error's SQLSTATE, if it came from Postgres

	EndedBeforeLease bool // for opAwaitLoss: the context ended before the lease in Redis
}

func (r result) is(class string) bool { return slices.Contains(r.Classes, class) }

var errorClasses = map[string]error{
	"stale": fencedstore.ErrStale, "unknown": fencedstore.ErrUnknownOutcome,
	"lost": fencedlock.ErrLost, "held": fencedlock.ErrHeld, "unavailable": fencedlock.ErrUnavailable,
}

func (r *result) setError(err error) {
	if err == nil {
		return
	}
	r.Err = err.Error()
	for name, class := range errorClasses {
		if errors.Is(err, class) {
			r.Classes = append(r.Classes, name)
		}
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		r.Code = pg.Code
	}
}

// worker is the test's handle on a process that serves one request at a time.
type worker struct {
	*testenv.Child
	name string
}

// send sends a request without waiting for its result. A paused worker reads it after Resume.
func (w *worker) send(tb testing.TB, req request) {
	tb.Helper()
	w.Send(tb, req)
}

func (w *worker) receive(tb testing.TB) (r result) {
	tb.Helper()
	w.Receive(tb, &r)
	return r
}

func (w *worker) call(tb testing.TB, req request) result {
	tb.Helper()
	w.send(tb, req)
	return w.receive(tb)
}

func (w *worker) mustCall(tb testing.TB, req request) result {
	tb.Helper()
	r := w.call(tb, req)
	if r.Err != "" {
		tb.Fatalf("%s: %s %d: %s", w.name, req.Op, req.N, r.Err)
	}
	return r
}

func runWorker(t *testing.T, s workerConfig, parent *testenv.Parent) {
	t.Helper()
	h, err := newHolder(s)
	if err != nil {
		t.Fatal(err)
	}
	h.awaitContinue = func() { // reports the successful check, and waits for the next request
		parent.Send(result{})
		parent.Wait()
	}
	var req request
	for parent.Receive(&req) {
		var r result
		r.setError(h.handle(req, &r))
		parent.Send(r)
	}
}

type holder struct {
	workerConfig
	locker        *fencedlock.Locker
	store         *postgres.Store
	awaitContinue func()
	batches       int // the number of opIncrement requests so far

	lock *fencedlock.Lock
	ctx  context.Context // from lock.Context

	mu       sync.Mutex
	leaseEnd time.Time // the latest known end of the lease in Redis
}

func (h *holder) recordLease(at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if end := at.Add(h.TTL); end.After(h.leaseEnd) {
		h.leaseEnd = end
	}
}

func (h *holder) knownLeaseEnd() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.leaseEnd
}

// awaitRenewal reports whether the lease was renewed beyond end. The Renewed hook may run late, so
// awaitRenewal waits for the hook or for the loss of the lock.
func (h *holder) awaitRenewal(end time.Time) bool {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for !h.knownLeaseEnd().After(end) {
		if h.lock.Err() != nil || !testenv.Backoff(ctx) {
			return false
		}
	}
	return true
}

func newHolder(s workerConfig) (*holder, error) {
	pool, err := pgxpool.New(context.Background(), s.Postgres)
	if err != nil {
		return nil, err
	}
	h := &holder{workerConfig: s}
	if h.store, err = postgres.New(pool, nil); err != nil {
		return nil, err
	}
	h.locker, err = fencedlock.New(redis.NewClient(&redis.Options{Addr: s.Redis}), &fencedlock.Options{
		TTL: s.TTL, RenewEvery: s.RenewEvery, Label: s.Name, Stores: []fencedstore.Claimer{h.store},
		Hooks: &fencedlock.Hooks{Renewed: func(context.Context, fencedstore.Fence, time.Duration) { h.recordLease(time.Now()) }},
	})
	return h, err
}

func (h *holder) handle(req request, r *result) (err error) {
	switch req.Op {
	case opAcquire:
		return h.acquire(r)
	case opRead:
		r.N, err = h.read()
		return err
	case opWrite:
		return h.write(req.N)
	case opCheckThenWrite:
		if err := h.lock.Err(); err != nil {
			return err
		}
		h.awaitContinue()
		return h.write(req.N)
	case opLockErr:
		return h.lock.Err()
	case opAwaitLoss:
		return h.awaitLoss(r)
	case opRelease:
		return h.lock.Release(context.Background())
	case opIncrement:
		return h.increment(req.N)
	case opContinue:
		return errors.New("no write waits to continue")
	}
	return fmt.Errorf("unknown operation %q", req.Op)
}

func (h *holder) acquire(r *result) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	before := time.Now()
	if h.lock, err = h.locker.Acquire(ctx, resource, nil); err != nil {
		return err
	}
	h.recordLease(before)
	h.ctx, _ = h.lock.Context(context.Background())
	r.Fence = h.lock.Fence().ID
	return nil
}

// uncanceledContext returns the lock's context without its cancellation. It simulates a holder that
// has not noticed the loss of its lock.
func (h *holder) uncanceledContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(h.ctx), patience)
}

func (h *holder) read() (n int, err error) {
	ctx, cancel := h.uncanceledContext()
	defer cancel()
	err = h.store.RepoWith(nil).QueryRow(ctx, "SELECT n FROM counter").Scan(&n)
	return n, err
}

func (h *holder) write(n int) error {
	ctx, cancel := h.uncanceledContext()
	defer cancel()
	return h.store.InTx(ctx, h.lock.Fence(), func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE counter SET n = $1", n)
		return err
	})
}

// awaitLoss waits until the lock's context ends, and returns the cause. r.EndedBeforeLease records
// whether that happened before the lease expired, by this process's clock.
func (h *holder) awaitLoss(r *result) error {
	for ended := false; !ended; {
		end := h.knownLeaseEnd()
		select {
		case <-h.ctx.Done():
			ended = true
			r.EndedBeforeLease = true
		case <-time.After(time.Until(end)):
			if h.knownLeaseEnd().After(end) {
				continue // the lease was renewed
			}
			if h.ctx.Err() != nil { // both cases were ready, and select picks at random
				r.EndedBeforeLease = true
			}
			if h.lock.Err() == nil && h.awaitRenewal(end) {
				continue
			}
			<-h.ctx.Done()
			ended = true
		}
	}
	return context.Cause(h.ctx)
}

// increment adds 1 to the counter n times, and acquires the lock for each. It retries after outages.
func (h *holder) increment(n int) error {
	h.batches++
	for i := range n {
		if err := h.incrementOnce(fmt.Sprint(h.Name, "/", h.batches, "/", i)); err != nil {
			return err
		}
	}
	return nil
}

// incrementOnce adds 1 to the counter exactly once, and retries after errors. The parameter op is a
// unique ID, which reveals an earlier attempt that has committed.
func (h *holder) incrementOnce(op string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		err := h.locker.Do(ctx, resource, nil, func(ctx context.Context, f fencedstore.Fence) error {
			return h.commitIncrement(ctx, f, op)
		})
		if testdb.IsDuplicate(err) {
			fmt.Fprintln(os.Stderr, logAlreadyCommitted)
			return nil
		}
		if err == nil || !testenv.Backoff(ctx) {
			return err
		}
	}
}

// The lines that a worker prints when a commit gets no reply, and when a retry finds that the commit
// had succeeded.
const (
	logUnknownOutcome   = "unknown"
	logAlreadyCommitted = "done"
)

// commitIncrement adds 1 and records op in one transaction. After an unknown outcome it retries with
// the same fence. The primary key on op refuses a second increment.
func (h *holder) commitIncrement(ctx context.Context, f fencedstore.Fence, op string) error {
	for {
		err := h.store.InTx(ctx, f, func(tx pgx.Tx) error {
			var n int
			if err := tx.QueryRow(ctx, "SELECT n FROM counter").Scan(&n); err != nil {
				return err
			}
			if _, err := tx.Exec(ctx, "INSERT INTO entry (op, fence_id) VALUES ($1, $2)", op, f.ID); err != nil {
				return err
			}
			_, err := tx.Exec(ctx, "UPDATE counter SET n = $1", n+1)
			return err
		})
		if errors.Is(err, fencedstore.ErrUnknownOutcome) {
			fmt.Fprintln(os.Stderr, logUnknownOutcome)
		}
		if err == nil || testdb.IsDuplicate(err) || errors.Is(err, fencedstore.ErrStale) || !testenv.Backoff(ctx) {
			return err
		}
	}
}
