package main

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newRedis(t *testing.T) *redis.Client {
	t.Helper()
	rdb := redis.NewClient(&redis.Options{Addr: testenv.NewRedis(t).DirectAddr()})
	t.Cleanup(func() { _ = rdb.Close() })
	return rdb
}

func newLocker(t *testing.T, rdb *redis.Client, opts *fencedlock.Options) *fencedlock.Locker {
	t.Helper()
	locker, err := fencedlock.New(rdb, opts)
	must(t, err)
	t.Cleanup(func() { _ = locker.Close() })
	return locker
}

func TestProgramRunsItsTaskAndStops(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"job", "leader"} {
		t.Run(mode, func(t *testing.T) {
			t.Parallel()
			server := testenv.SharedPostgres(t)
			database := server.NewDatabase(t)
			c := config{redisURL: "redis://" + testenv.NewRedis(t).Addr(), postgresURL: server.DirectURL(database), mode: mode, runNow: true}
			must(t, install(t.Context(), c.postgresURL)) // so that the test can poll the table

			var program sync.WaitGroup
			defer program.Wait()
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			program.Go(func() {
				if err := run(ctx, c); err != nil {
					t.Errorf("the program ended with %v, want nil", err)
				}
			})
			testenv.Eventually(t, time.Minute, "the task has written", func() bool {
				return len(server.Do(t, database, "SELECT task FROM gocron_run")) > 0
			})
		})
	}
}
