package main

import (
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestTransfersInBothDirections(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	name, redisURL := server.NewDatabase(t), "redis://"+testenv.NewRedis(t).Addr()
	move := func(from, to, amount int64) error {
		return run(t.Context(), redisURL, server.DirectURL(name), from, to, amount)
	}
	for _, bad := range [][3]int64{{1, 2, 101}, {1, 3, 1}, {1, 1, 1}, {1, 2, -1}} {
		if move(bad[0], bad[1], bad[2]) == nil {
			t.Errorf("%v was accepted", bad)
		}
	}
	var wg sync.WaitGroup
	for i := range int64(6) {
		wg.Go(func() {
			if err := move(1+i%2, 2-i%2, 1+i); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if got := fmt.Sprint(server.Do(t, name, "SELECT balance FROM transfer_account ORDER BY id")); got != "[[103] [97]]" {
		t.Errorf("got the balances %s, want 103 and 97", got)
	}
}

func TestTransferStartsWhileAnotherCreatesTheTable(t *testing.T) {
	t.Parallel()
	server := testenv.SharedPostgres(t)
	database, redisURL := server.NewDatabase(t), "redis://"+testenv.NewRedis(t).Addr()
	db, err := sql.Open("pgx", server.DirectURL(database))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	first, err := db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := first.ExecContext(t.Context(), schema); err != nil {
		t.Fatal(err)
	}

	ended := make(chan error, 1)
	go func() { ended <- run(t.Context(), redisURL, server.DirectURL(database), 1, 2, 10) }()
	testenv.Eventually(t, time.Minute, "the second transfer waits for the first", func() bool {
		const waiters = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
		return len(ended) > 0 || len(server.Do(t, database, waiters)) > 0
	})
	if err := errors.Join(first.Commit(), <-ended); err != nil {
		t.Error(err)
	}
}
