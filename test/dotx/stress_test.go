package dotx_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
)

const workerTTL = 500 * time.Millisecond

// worker is a process that moves money until it is killed.
type worker struct {
	Way             way
	Redis, Postgres string
	Bills           bool
	Seed            uint64
}

var workerRole = testenv.Role[worker]{Name: "worker", Run: func(t *testing.T, w worker, _ *testenv.Parent) {
	t.Helper()
	c, err := newClient(w.Way, w.Redis, config{
		url: w.Postgres, lock: fencedlock.Options{TTL: workerTTL}, store: postgres.Options{EvictAfter: 50 * time.Millisecond},
	})
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	random := rand.New(rand.NewPCG(w.Seed, 0))
	for ctx.Err() == nil {
		if w.Bills {
			err = bill(ctx, c)
		} else {
			err = transfer(ctx, c, random.Perm(4))
		}
		if err != nil {
			testenv.Backoff(ctx)
		}
	}
}}

// move transfers 1 between two accounts by read-modify-write. A concurrent write by another holder
// would change the total.
func move(ctx context.Context, db handle, from, to int) error {
	const query = "SELECT balance FROM account WHERE id = $1"
	var source, target int
	if err := errors.Join(db.scan(ctx, &source, query, from), db.exec(ctx, "SELECT pg_sleep(0.005)"), db.scan(ctx, &target, query, to)); err != nil {
		return err
	}
	return db.exec(ctx, `WITH logged AS (INSERT INTO movement DEFAULT VALUES)
		UPDATE account SET balance = CASE id WHEN $1 THEN $2::int ELSE $4::int END WHERE id IN ($1, $3)`, from, source-1, to, target+1)
}

func transfer(ctx context.Context, c *client, order []int) error {
	from, to := order[0]+1, order[1]+1
	return c.doTx(ctx, []string{fmt.Sprint("account/", from), fmt.Sprint("account/", to)}, func(ctx context.Context, tx handle) error {
		return move(ctx, tx, from, to)
	})
}

// bill makes 15 transfers under one lock. It ignores the loss of the lock, and every error except
// ErrStale.
func bill(ctx context.Context, c *client) error {
	names := []string{"account/1", "account/2", "account/3", "account/4"}
	return c.locker.DoMany(ctx, names, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
		ctx = context.WithoutCancel(ctx)
		for i := range 15 {
			if err := move(ctx, c.db, 2+i%3, 1); errors.Is(err, fencedstore.ErrStale) {
				return err
			}
		}
		return nil
	})
}

func TestTotalSurvivesPausedHoldersAndKilledServers(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newLazySite(t)
	s.query(t, "CREATE TABLE movement (id serial)")
	var workers []*testenv.Child
	for i, w := range []worker{{Way: pgxQuick, Bills: true}, {Way: sqlQuick}, {Way: pgxQuick}, {Way: sqlOrdinary}} {
		w.Redis, w.Postgres, w.Seed = s.redis.DirectAddr(), s.url(), uint64(i)
		workers = append(workers, workerRole.Start(t, w))
	}
	movements := func() int {
		n, err := strconv.Atoi(s.query(t, "SELECT count(*) FROM movement"))
		must(t, err)
		return n
	}
	progress := func() {
		want := movements() + 20
		testenv.Eventually(t, patience, "movements", func() bool {
			if total := s.query(t, "SELECT sum(balance) FROM account"); total != "400" {
				t.Fatalf("the total is %s", total)
			}
			return movements() >= want
		})
	}
	end := time.Now().Add(testenv.Soak(t, 0))
	for round := 0; round < 12 || time.Now().Before(end); round++ {
		progress()
		w := workers[round%len(workers)]
		w.Pause(t)
		if round%3 == 0 {
			s.crash(t)
		}
		progress()
		w.Resume(t)
	}
	progress()
	t.Logf("%d movements", movements())
}
