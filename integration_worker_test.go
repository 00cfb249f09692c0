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

var workerRole = testenv.Role[setup]{Name: "worker", Run: runWorker}

// resource is what the workers of one test contend for; each test has servers of
// its own.
const resource = "integration/counter"

// setup is what a worker works with.
type setup struct {
	Name            string
	Redis, Postgres string // address, URL
	TTL, RenewEvery time.Duration
}

// order is one thing that a test tells a worker to do.
type order struct {
	Op string
	N  int
}

// result is what became of it.
type result struct {
	Fence int64
	N     int
	Err   string
	Is    []string // what the error matches
	Code  string   // the error's SQLSTATE: the database itself said it
}

func (r result) is(kind string) bool { return slices.Contains(r.Is, kind) }

var kinds = map[string]error{
	"stale": fencedstore.ErrStale, "unknown": fencedstore.ErrUnknownOutcome,
	"lost": fencedlock.ErrLost, "held": fencedlock.ErrHeld, "unavailable": fencedlock.ErrUnavailable,
}

func (r *result) fail(err error) {
	if err == nil {
		return
	}
	r.Err = err.Error()
	for name, kind := range kinds {
		if errors.Is(err, kind) {
			r.Is = append(r.Is, name)
		}
	}
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok {
		r.Code = pg.Code
	}
}

// worker is a process that does what the test says, an order at a time.
type worker struct {
	*testenv.Child
	name string
}

// tell gives an order. A worker that is paused finds it when it wakes up.
func (w *worker) tell(tb testing.TB, op string, n int) {
	tb.Helper()
	w.Send(tb, order{op, n})
}

// hear waits for the result of the oldest order.
func (w *worker) hear(tb testing.TB) (r result) {
	tb.Helper()
	w.Receive(tb, &r)
	return r
}

func (w *worker) ask(tb testing.TB, op string, n int) result {
	tb.Helper()
	w.tell(tb, op, n)
	return w.hear(tb)
}

// must is ask for what has to succeed.
func (w *worker) must(tb testing.TB, op string, n int) result {
	tb.Helper()
	r := w.ask(tb, op, n)
	if r.Err != "" {
		tb.Fatalf("%s: %s %d: %s", w.name, op, n, r.Err)
	}
	return r
}

// runWorker is main of a worker process.
func runWorker(t *testing.T, s setup, parent *testenv.Parent) {
	t.Helper()
	h, err := newHolder(s)
	if err != nil {
		t.Fatal(err)
	}
	h.between = func() { // tells that it is half-way and waits for the next order
		parent.Send(result{})
		parent.Wait()
	}
	var o order
	for parent.Receive(&o) {
		var r result
		r.fail(h.do(o, &r))
		parent.Send(r)
	}
}

// holder is the inside of a worker.
type holder struct {
	setup
	locker  *fencedlock.Locker
	store   *postgres.Store
	between func()
	counts  int // how often it was told to count

	lock *fencedlock.Lock
	ctx  context.Context // of the lock

	mu       sync.Mutex
	leaseEnd time.Time // of the lease in Redis, as far as is known
}

// leased takes note of a lease that began at the given time, unless a later one is known.
func (h *holder) leased(at time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if end := at.Add(h.TTL); end.After(h.leaseEnd) {
		h.leaseEnd = end
	}
}

func (h *holder) leaseEnds() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.leaseEnd
}

// renewed waits to hear that the lease goes on after end, since the hook may come late, or
// until the lock is lost.
func (h *holder) renewed(end time.Time) bool {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for !h.leaseEnds().After(end) {
		if h.lock.Err() != nil || !testenv.Backoff(ctx) {
			return false
		}
	}
	return true
}

func newHolder(s setup) (*holder, error) {
	pool, err := pgxpool.New(context.Background(), s.Postgres)
	if err != nil {
		return nil, err
	}
	h := &holder{setup: s}
	if h.store, err = postgres.New(pool, nil); err != nil {
		return nil, err
	}
	h.locker, err = fencedlock.New(redis.NewClient(&redis.Options{Addr: s.Redis}), &fencedlock.Options{
		TTL: s.TTL, RenewEvery: s.RenewEvery, Label: s.Name, Stores: []fencedstore.Claimer{h.store},
		Hooks: &fencedlock.Hooks{Renewed: func(context.Context, fencedstore.Fence, time.Duration) { h.leased(time.Now()) }},
	})
	return h, err
}

func (h *holder) do(o order, r *result) (err error) {
	switch o.Op {
	case "acquire":
		return h.acquire(r)
	case "get":
		r.N, err = h.get()
		return err
	case "set":
		return h.set(o.N)
	case "check, then set":
		if err := h.lock.Err(); err != nil {
			return err
		}
		h.between()
		return h.set(o.N)
	case "err":
		return h.lock.Err()
	case "wait":
		return h.wait(r)
	case "release":
		return h.lock.Release(context.Background())
	case "count":
		return h.count(o.N)
	}
	return fmt.Errorf("unknown order %q", o.Op)
}

func (h *holder) acquire(r *result) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	before := time.Now()
	if h.lock, err = h.locker.Acquire(ctx, resource, nil); err != nil {
		return err
	}
	h.leased(before)
	h.ctx, _ = h.lock.Context(context.Background())
	r.Fence = h.lock.Fence().ID
	return nil
}

// stubborn is the lock's context without its end: of a holder that does not look
// at it, or has not had the time to.
func (h *holder) stubborn() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(h.ctx), patience)
}

func (h *holder) get() (n int, err error) {
	ctx, cancel := h.stubborn()
	defer cancel()
	err = h.store.RepoWith(nil).QueryRow(ctx, "SELECT n FROM counter").Scan(&n)
	return n, err
}

func (h *holder) set(n int) error {
	ctx, cancel := h.stubborn()
	defer cancel()
	return h.store.InTx(ctx, h.lock.Fence(), func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "UPDATE counter SET n = $1", n)
		return err
	})
}

// wait waits for the end of the lock's context, which is its error. N is 1 when
// the context ended before the lease, by timers of the same process.
func (h *holder) wait(r *result) error {
	for ended := false; !ended; {
		end := h.leaseEnds()
		select {
		case <-h.ctx.Done():
			ended, r.N = true, 1
		case <-time.After(time.Until(end)):
			if h.leaseEnds().After(end) {
				continue // it has been renewed
			}
			if h.ctx.Err() != nil { // both are there, and select picks any
				r.N = 1
			}
			if h.lock.Err() == nil && h.renewed(end) {
				continue
			}
			<-h.ctx.Done()
			ended = true
		}
	}
	return context.Cause(h.ctx)
}

// count adds 1 to the counter n times, each time under a lock of its own. It
// goes on through outages.
func (h *holder) count(n int) error {
	h.counts++
	for i := range n {
		if err := h.countOnce(fmt.Sprint(h.Name, "/", h.counts, "/", i)); err != nil {
			return err
		}
	}
	return nil
}

// countOnce adds 1 for op, and says so when that had been done with an outcome
// that was unknown.
func (h *holder) countOnce(op string) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		err := h.locker.Do(ctx, resource, nil, func(ctx context.Context, f fencedstore.Fence) error {
			return h.add(ctx, f, op)
		})
		if testdb.IsDuplicate(err) {
			fmt.Fprintln(os.Stderr, wasDone)
			return nil
		}
		if err == nil || !testenv.Backoff(ctx) {
			return err
		}
	}
}

// What a worker says of a commit whose answer did not come, and of one of those
// that turns out to have been done.
const (
	isUnknown = "unknown"
	wasDone   = "done"
)

// add adds 1, once for every op. When the outcome is unknown it asks again with
// the same fence, and the database knows whether op was done.
func (h *holder) add(ctx context.Context, f fencedstore.Fence, op string) error {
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
			fmt.Fprintln(os.Stderr, isUnknown)
		}
		if err == nil || testdb.IsDuplicate(err) || errors.Is(err, fencedstore.ErrStale) || !testenv.Backoff(ctx) {
			return err
		}
	}
}
