package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// workerEnv is the environment variable that passes a worker process its configuration, as JSON.
const workerEnv = "FENCED_COMPARE_WORKER"

// A worker and its parent process exchange these messages, one per line. After sending "next",
// "working" or "writing", the worker waits for the answer "go" or "stop".
const (
	sayNext         = "next"    // about to acquire the lock
	sayWorking      = "working" // has read the counter, and will check the lock next
	sayWriting      = "writing" // has checked that it holds the lock, and will write next
	sayAcknowledged = "acknowledged"
	sayNoticed      = "noticed"
	sayRefused      = "refused"
	sayUnknown      = "unknown"
	sayBusy         = "busy" // did not get the lock in time

	answerGo   = "go"
	answerStop = "stop"
)

const (
	acquireWithin = 5 * time.Second
	// workLeast and workMost bound the time between read and write.
	workLeast, workMost = 10 * time.Millisecond, 30 * time.Millisecond
)

// errBusy means that an acquire failed, but can be retried.
var errBusy = errors.New("busy")

type world struct {
	Contender, Redis, Postgres string

	pool  *pgxpool.Pool
	store *postgres.Store
}

func (w *world) client() *redis.Client { return redis.NewClient(&redis.Options{Addr: w.Redis}) }

func workerMain() int {
	ctx := context.Background()
	err := func() error {
		var w world
		if err := json.Unmarshal([]byte(os.Getenv(workerEnv)), &w); err != nil {
			return err
		}
		return w.run(ctx, &line{in: bufio.NewReader(os.Stdin), out: os.Stdout})
	}()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "worker:", err)
		return 1
	}
	return 0
}

func (w *world) run(ctx context.Context, to *line) (err error) {
	c, ok := find(w.Contender)
	if !ok {
		return fmt.Errorf("no contender %q", w.Contender)
	}
	if w.pool, err = pgxpool.New(ctx, w.Postgres); err != nil {
		return err
	}
	defer w.pool.Close()
	if w.store, err = postgres.New(w.pool, nil); err != nil {
		return err
	}
	lock, err := c.open(w)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.close()) }()
	for {
		if err := to.ask(sayNext); err != nil {
			return ignoreStop(err)
		}
		result, err := w.section(ctx, to, c, lock.acquire)
		if err != nil {
			return err
		}
		if err := to.say(result); err != nil {
			return err
		}
	}
}

// section acquires a lock, increments a counter and releases the lock.
func (w *world) section(ctx context.Context, to *line, c contender, acquire acquirer) (result string, err error) {
	account := 1 + rand.IntN(accounts)
	waiting, cancel := context.WithTimeout(ctx, acquireWithin)
	defer cancel()
	t, err := acquire(waiting, fmt.Sprintf("%s/%d", w.Contender, account))
	if err != nil {
		if waiting.Err() != nil || errors.Is(err, errBusy) {
			return sayBusy, nil
		}
		return "", err
	}
	defer func() { err = errors.Join(err, t.release(ctx)) }()
	e := entry{account: account, tenure: rand.Int64()}
	value, err := w.read(ctx, account, e.tenure)
	if err != nil {
		return "", err
	}
	e.value = value + 1
	if err := wait(ctx, workLeast+rand.N(workMost-workLeast)); err != nil {
		return "", err
	}
	if err := to.ask(sayWorking); err != nil {
		return "", err
	}
	if !t.held(ctx) {
		return sayNoticed, nil
	}
	if err := to.ask(sayWriting); err != nil {
		return "", err
	}
	// Losing the lock does not cancel ctx. That simulates a worker that does not notice the loss.
	return outcome(c.write(ctx, w, t, e))
}

func outcome(err error) (string, error) {
	switch {
	case err == nil:
		return sayAcknowledged, nil
	case errors.Is(err, errRefused):
		return sayRefused, nil
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		return sayUnknown, nil
	default:
		return "", err
	}
}

// line is a worker's connection to its parent process.
type line struct {
	in  *bufio.Reader
	out io.Writer
}

var errStop = errors.New("stopped")

func (l *line) say(what string) error {
	_, err := fmt.Fprintln(l.out, what)
	return err
}

func (l *line) ask(what string) error {
	if err := l.say(what); err != nil {
		return err
	}
	answer, err := l.in.ReadString('\n')
	if err != nil {
		return err
	}
	if strings.TrimSpace(answer) != answerGo {
		return errStop
	}
	return nil
}

func ignoreStop(err error) error {
	if errors.Is(err, errStop) {
		return nil
	}
	return err
}
