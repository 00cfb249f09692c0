package wrappertest

import (
	"sync"

	"github.com/fenced-go/fenced/internal/testenv"
)

// startBlocked starts call, and returns when it waits for a lock in the database or has
// returned. wait returns its error.
func (w Client) startBlocked(call func() error) (wait func() error) {
	w.T.Helper()
	const anyWaits = "SELECT EXISTS (SELECT FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE NOT granted AND datname = current_database())"
	observer, done := sqlHandle(openSQL(w.T, Pgx, w.URL)), make(chan error, 1)
	go func() { done <- call() }()
	testenv.Eventually(w.T, within, "the call waits for a lock or returns", func() (waits bool) {
		check(w.T, observer.Scan(w.T.Context(), anyWaits, &waits))
		return waits || len(done) > 0
	})
	return sync.OnceValue(func() error { return <-done })
}
