package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// workerEnv is the environment variable that makes this program run as a worker process.
const workerEnv = "FENCED_BENCH_WORKER"

// order is a command from the parent process to a worker.
type order struct {
	// Op selects the operation: "ping", "loop", "drain", "hold" or "slots".
	Op string
	// Lock names the lock implementation, such as "redsync".
	Lock, Addr string
	// Name is the lock's name. The operations "hold" and "slots" use it as a prefix.
	Name string
	// Waiters is the number of competing goroutines or, for "hold", the number of locks.
	Waiters int
	For     time.Duration
	// From is when measuring begins. Only the operation "slots" uses it.
	From time.Time
	// Slots is the size of the semaphore in the operation "slots".
	Slots int
}

// tenure records one acquisition of a lock. Its times are Unix nanoseconds.
type tenure struct {
	Waiter int
	Slot   string `json:",omitempty"`
	Fence  int64
	// Asked is when the acquire call began, and From is when it returned. To is when the release
	// call began, and At is when it returned.
	Asked, From, To, At int64
}

// report is a worker's reply to an order.
type report struct {
	Err      string
	Stuck    bool // the error was errStuck
	Ready    bool // an interim reply: the waiters of a "drain" order are about to start
	Tenures  []tenure
	Commands int64
	RTT      time.Duration
	Held     heldReport
}

// hold is how long a waiter keeps the lock in the contention benchmark. It is short, so that the
// delay between two holders shows in the result.
const hold = time.Millisecond

func work(in io.Reader, out io.Writer) error {
	orders, reports := json.NewDecoder(in), json.NewEncoder(out)
	w := &worker{reports: reports}
	defer w.drop()
	for {
		var o order
		if err := orders.Decode(&o); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		r, err := w.obey(context.Background(), o)
		if err != nil {
			r.Err, r.Stuck = err.Error(), errors.Is(err, errStuck)
		}
		if err := reports.Encode(r); err != nil {
			return err
		}
	}
}

type worker struct {
	reports *json.Encoder
	lock    string
	wire    *wire
	is      contender
}

func (w *worker) obey(ctx context.Context, o order) (report, error) {
	switch o.Op {
	case "ping":
		return ping(ctx, o)
	case "hold":
		return holdMany(ctx, o)
	case "slots":
		return workInSlots(ctx, o)
	}
	if w.lock != o.Lock {
		w.drop()
		w.wire = &wire{}
		is, err := contend(o.Lock, o.Addr, w.wire)
		if err != nil {
			return report{}, err
		}
		w.lock, w.is = o.Lock, is
	}
	if o.Op == "drain" {
		if err := w.reports.Encode(report{Ready: true}); err != nil {
			return report{}, err
		}
	}
	return w.compete(ctx, o)
}

func (w *worker) drop() {
	if w.is.close != nil {
		w.is.close()
	}
}

// stuckAfter is how long a waiter may keep waiting for the lock after the run should have ended.
const stuckAfter = 30 * time.Second

// compete starts o.Waiters goroutines, which acquire and release the same lock in a loop until
// o.For has passed. Each gets the lock at least once.
func (w *worker) compete(ctx context.Context, o order) (report, error) {
	ctx, cancel := context.WithTimeout(ctx, o.For+stuckAfter)
	defer cancel()
	end := time.Now().Add(o.For)
	before := w.wire.sent.Load()
	lists, errs := make([][]tenure, o.Waiters), make([]error, o.Waiters)
	var wg sync.WaitGroup
	for i := range lists {
		wg.Go(func() {
			for again := true; again && errs[i] == nil; again = time.Now().Before(end) {
				var t tenure
				t, errs[i] = w.tenure(ctx, o.Name)
				t.Waiter = i
				lists[i] = append(lists[i], t)
			}
		})
	}
	wg.Wait()
	return report{Tenures: slices.Concat(lists...), Commands: w.wire.sent.Load() - before}, errors.Join(errs...)
}

func (w *worker) tenure(ctx context.Context, name string) (tenure, error) {
	t := tenure{Asked: time.Now().UnixNano()}
	fence, release, err := w.is.acquire(ctx, name)
	if err != nil {
		return t, err
	}
	t.Fence, t.From = fence, time.Now().UnixNano()
	time.Sleep(hold)
	t.To = time.Now().UnixNano()
	err = release(ctx)
	t.At = time.Now().UnixNano()
	return t, err
}

// ping measures the median round-trip time to Redis, as a baseline for lock hand-offs. It sleeps
// before each PING, so that the time includes waking an idle process, as a hand-off does.
func ping(ctx context.Context, o order) (report, error) {
	rdb := redis.NewClient(&redis.Options{Addr: o.Addr})
	defer func() { _ = rdb.Close() }()
	var took []time.Duration
	for range 200 {
		time.Sleep(hold)
		began := time.Now()
		if err := rdb.Ping(ctx).Err(); err != nil {
			return report{}, err
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return report{RTT: took[len(took)/2]}, nil
}

func isWorker() bool { return os.Getenv(workerEnv) != "" }
