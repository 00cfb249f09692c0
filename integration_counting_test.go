package fenced_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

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

// gatedCommit has every commit that adds an entry wait while somebody holds the
// gate, an advisory lock.
const gatedCommit = "CREATE FUNCTION gate() RETURNS trigger LANGUAGE plpgsql AS " +
	"$$BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END$$;" +
	"CREATE CONSTRAINT TRIGGER gate AFTER INSERT ON entry DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION gate()"

// closeGate returns when a commit waits at the gate, which opens when the
// connection is closed.
func (e env) closeGate(t *testing.T) *pgx.Conn {
	t.Helper()
	c, err := pgx.Connect(t.Context(), e.postgres.DirectURL(e.db))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Exec(t.Context(), "SELECT pg_advisory_lock(1)"); err != nil {
		t.Fatal(err)
	}
	testenv.Eventually(t, patience, "a commit waits", func() bool {
		return e.postgres.Do(t, e.db, "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND (classid, objid) = (0, 1) AND NOT granted")[0][0] != "0"
	})
	return c
}

// countThroughRestarts has two workers count while Postgres is killed in a commit
// and started again: once when the commit is undone by that, and once when it was
// done and nobody has heard.
func countThroughRestarts(t *testing.T, e env) {
	t.Helper()
	const each = 40
	e.postgres.Do(t, e.db, gatedCommit)
	var workers []*worker
	for _, name := range []string{"a", "b"} {
		workers = append(workers, e.worker(t, name, func(s *setup) { s.Postgres = e.postgres.URL(e.db) }))
	}
	orders := 0
	for _, harm := range []func(*testing.T){e.undoCommit, e.loseAnswer, e.undoCommit, e.loseAnswer} {
		for e.count(t)+4*len(workers)*each > orders*len(workers)*each { // they must not run out of work
			orders++
			for _, w := range workers {
				w.tell(t, "count", each)
			}
		}
		unknown := said(workers, isUnknown)
		harm(t)
		before := e.count(t)
		testenv.Eventually(t, patience, "somebody has met an unknown outcome, and they count again", func() bool {
			return said(workers, isUnknown) > unknown && e.count(t) > before
		})
	}
	for _, w := range workers {
		for range orders {
			if r := w.hear(t); r.Err != "" {
				t.Errorf("%s: %s", w.name, r.Err)
			}
		}
	}
	e.counted(t, orders*len(workers)*each)
	unknown, done := said(workers, isUnknown), said(workers, wasDone)
	if done == 0 || done == unknown {
		t.Errorf("%d unknown outcomes, %d of them done: nothing is proven", unknown, done)
	}
}

// counted checks that nothing is missing and nothing is there twice.
func (e env) counted(t *testing.T, want int) {
	t.Helper()
	if got := e.count(t); got != want {
		t.Errorf("the counter is %d, want %d", got, want)
	}
	rows := e.postgres.Do(t, e.db, "SELECT count(*) FROM entry")
	if got, err := strconv.Atoi(rows[0][0]); err != nil || got != want {
		t.Errorf("there are %v entries, want %d", rows, want)
	}
}

// undoCommit kills the server in a commit, and starts it.
func (e env) undoCommit(t *testing.T) {
	t.Helper()
	gate := e.closeGate(t)
	e.postgres.Kill(t)
	_ = gate.Close(t.Context()) // its server is gone
	e.postgres.Start(t)
}

// loseAnswer lets the server end a commit, and kills it when it has and nobody
// knows.
func (e env) loseAnswer(t *testing.T) {
	t.Helper()
	gate := e.closeGate(t)
	e.postgres.Proxy.CutReplies()
	_ = gate.Close(t.Context()) // in any case it is closed
	testenv.Eventually(t, patience, "Postgres has done what it was asked for", func() bool {
		return e.postgres.Do(t, e.db, "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid()")[0][0] == "0"
	})
	e.postgres.Proxy.Reset()
	e.postgres.Proxy.Heal()
	e.postgres.Kill(t)
	e.postgres.Start(t)
}

// said counts how often workers have said something.
func said(workers []*worker, what string) (n int) {
	for _, w := range workers {
		n += strings.Count(w.Output(), what+"\n")
	}
	return n
}

func TestNothingIsLostOrDoubledWhenPostgresIsKilled(t *testing.T) {
	t.Parallel()
	countThroughRestarts(t, newEnvOn(t, testenv.NewRedis(t), testenv.NewPostgres(t)))
}
