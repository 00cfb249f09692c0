package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestProgramPaysOnceWithAndWithoutKeys(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	c := config{
		redisURL:    "redis://" + testenv.NewRedis(t).Addr(),
		postgresURL: server.DirectURL(server.NewDatabase(t)),
	}
	for _, hasKeys := range []bool{true, false} {
		c.hasKeys = hasKeys
		var out strings.Builder
		must(t, run(t.Context(), &out, c))
		if want := ": 1 payment, balance 70\n"; !strings.HasSuffix(out.String(), want) {
			t.Errorf("with -keys=%v: got %q, want it to end with %q", hasKeys, out.String(), want)
		}
	}
}

// The second process's connection has created fenced's schema, and has cached that the example's schema
// is missing. It then waits for the first process, which creates that schema.
func TestProcessStartsAfterWaitingForAnothersSchema(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	database := server.NewDatabase(t)
	c := config{redisURL: "redis://" + testenv.NewRedis(t).Addr(), postgresURL: server.DirectURL(database), hasKeys: true}
	db, err := openDB(c.postgresURL)
	must(t, err)
	defer func() { _ = db.Close() }()
	first, err := db.BeginTx(t.Context(), nil)
	must(t, err)
	_, err = first.ExecContext(t.Context(), createSchema+tables)
	must(t, err)

	ended := make(chan error, 1)
	go func() { ended <- run(t.Context(), io.Discard, c) }()
	testenv.Eventually(t, time.Minute, "the second process waits for the first", func() bool {
		const waiters = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
		return len(ended) > 0 || len(server.Do(t, database, waiters)) > 0
	})
	must(t, first.Commit())
	must(t, <-ended)
}
