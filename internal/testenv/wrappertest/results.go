package wrappertest

import (
	"fmt"
	"sync"
	"time"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

func (w Client) fillTasks(n int) {
	w.T.Helper()
	check(w.T, w.Exec(w.T.Context(), fmt.Sprintf(`DROP TABLE IF EXISTS task;
		CREATE TABLE task (id bigint PRIMARY KEY, a int, b int, c int);
		INSERT INTO task SELECT n, 0, 0, 0 FROM generate_series(1, %d) n`, n)))
}

// A database/sql wrapper hands out the rows of a write after the commit. A Repo streams them, as the
// bare pool does, and promises the commit only once the rows have ended without an error.
func writeIsCommittedBeforeItsFirstRow(w Client) {
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	for name, c := range map[string]struct {
		rows  int
		query string
	}{
		"few rows":  {3, "DELETE FROM task RETURNING *"},
		"DELETE":    {7000, "DELETE FROM task RETURNING *"},
		"UPDATE":    {7000, "UPDATE task SET a = 1 RETURNING *"},
		"WITH":      {7000, "WITH gone AS (DELETE FROM task RETURNING *) SELECT * FROM gone"},
		"wide rows": {100, "DELETE FROM task RETURNING id, repeat('x', 50000)"},
	} {
		w.subtest(name, func(w Client) {
			w.fillTasks(c.rows)
			other := w.Bare()
			wantCommitted := func(when string) {
				var unchanged int64
				err := other.Scan(ctx, "SELECT count(*) FROM task WHERE a = 0", &unchanged)
				if err != nil || unchanged != 0 {
					w.T.Errorf("%s: got %d unchanged rows, %v, want 0", when, unchanged, err)
				}
			}
			rows := 0
			err := w.each(ctx, c.query, func(int64) error {
				rows++
				if rows == 1 && !w.Driver.isRepo() {
					wantCommitted("at the first row")
				}
				return nil
			})
			if err != nil || rows != c.rows {
				w.T.Errorf("got %d rows, %v, want %d", rows, err, c.rows)
			}
			wantCommitted("after the last row")
		})
	}
}

func loopOverAWriteMayUpdateItsRows(w Client) {
	const size = 20_000
	w.fillTasks(size)
	w = w.with("&lock_timeout=2s", fencedpg.Options{})
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	err := w.each(ctx, "UPDATE task SET a = 1 RETURNING id, repeat('x', 100)", func(id int64) error {
		if id%1000 != 1 {
			return nil
		}
		return w.Exec(ctx, "UPDATE task SET b = 1 WHERE id = $1", id)
	})
	w.Want("loop", err, nil)
	var sum int64
	if err := w.Scan(ctx, "SELECT sum(a + b) FROM task", &sum); err != nil || sum != size+size/1000 {
		w.T.Errorf("got %d updates, %v, want %d", sum, err, size+size/1000)
	}
}

// A loop over rows is no transaction of the caller's, so not even an explicit limit ends it.
func slowReaderOutlastsTheIdleTimeout(w Client) {
	testenv.SkipIfShort(w.T)
	const size = 7000
	// The server counts the time in which the wrapper buffers the rows as idle. With the race detector
	// on a busy machine, that takes several hundred milliseconds.
	const idle = 2 * time.Second
	w.fillTasks(size)
	w = w.with("", fencedpg.Options{IdleTimeout: idle})
	ctx, _ := w.lock(w.T.Context(), "r", 1)
	for _, query := range []string{"SELECT * FROM task", "DELETE FROM task RETURNING *"} {
		rows, pause := 0, sync.OnceFunc(func() { time.Sleep(idle + 300*time.Millisecond) })
		err := w.each(ctx, query, func(int64) error { rows++; pause(); return nil })
		if err != nil || rows != size {
			w.T.Errorf("%s: got %d rows, %v, want %d", query, rows, err, size)
		}
	}
	var left int64
	if err := w.Scan(ctx, "SELECT count(*) FROM task", &left); err != nil || left != 0 {
		w.T.Errorf("got %d rows after the DELETE, %v, want none", left, err)
	}
}
