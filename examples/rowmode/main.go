// Command rowmode keeps the fence in the row that it protects. A holder pauses between its read and
// its write, a successor takes over, and Postgres refuses the late write. See docs/sql.md.
//
//	go run ./examples/rowmode -redis redis://127.0.0.1:6379 -postgres postgres://postgres@127.0.0.1:5432/postgres
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

const schema = "CREATE TABLE IF NOT EXISTS rowmode_account (id bigint PRIMARY KEY, balance bigint NOT NULL)"

// install prepares the database. A service does this in its migrations.
func install(ctx context.Context, pool *pgxpool.Pool) error {
	db := stdlib.OpenDBFromPool(pool)
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}
	return postgres.FenceRows(ctx, pool, "rowmode_account", nil)
}

// worker stands for one process of a service.
type worker struct {
	pool     *pgxpool.Pool
	accounts *postgres.RowTable
	locker   *fencedlock.Locker
}

func newWorker(pool *pgxpool.Pool, rdb *redis.Client) (*worker, error) {
	store, err := postgres.New(pool, nil)
	if err != nil {
		return nil, err
	}
	accounts, err := store.Rows(pgx.Identifier{"rowmode_account"}, "id")
	if err != nil {
		return nil, err
	}
	locker, err := fencedlock.New(rdb, nil) // row mode needs no Stores
	if err != nil {
		return nil, err
	}
	return &worker{pool: pool, accounts: accounts, locker: locker}, nil
}

// withdraw locks an account, reads its balance, calls work, and writes the new balance.
func (w *worker) withdraw(ctx context.Context, id, amount int64, work func(f fencedstore.Fence, balance int64) error) error {
	return w.locker.Do(ctx, fmt.Sprint("rowmode_account/", id), nil, func(ctx context.Context, f fencedstore.Fence) error {
		if err := w.accounts.Claim(ctx, f, id); err != nil { // from here on, the row refuses older holders
			return err
		}
		var balance int64
		if err := w.pool.QueryRow(ctx, "SELECT balance FROM rowmode_account WHERE id = $1", id).Scan(&balance); err != nil {
			return err
		}
		if err := work(f, balance); err != nil {
			return err
		}
		_, err := w.accounts.Update(ctx, f, map[string]any{"balance": balance - amount}, id)
		return err // ErrLost, or ErrStale if a newer holder has claimed the row
	})
}

// reset locks an account, and sets its balance to a value that depends on no read.
func (w *worker) reset(ctx context.Context, id, balance int64) error {
	return w.locker.Do(ctx, fmt.Sprint("rowmode_account/", id), nil, func(ctx context.Context, f fencedstore.Fence) error {
		_, err := w.accounts.WithoutClaim().Upsert(ctx, f, map[string]any{"balance": balance}, id)
		return err // ErrLost, or ErrStale if a newer holder has claimed or written the row
	})
}

// overtake pauses worker a after its read, until worker b has taken the lock and finished.
func overtake(ctx context.Context, out *log.Logger, a, b *worker) error {
	err := a.withdraw(ctx, 7, 10, func(f fencedstore.Fence, balance int64) error {
		out.Printf("A reads %d, and pauses before it withdraws 10", balance)
		// A frozen process would stop renewing its lease. The demo ends the lease at once. Worker a
		// would notice the loss only at its next renewal, so its late write reaches Postgres.
		if err := b.locker.ForceRelease(ctx, f.Resource, f.ID); err != nil {
			return err
		}
		return b.withdraw(ctx, 7, 30, func(_ fencedstore.Fence, balance int64) error {
			out.Printf("B takes over, reads %d, and withdraws 30", balance)
			return nil
		})
	})
	if errors.Is(err, fencedstore.ErrStale) {
		out.Print("A is refused: the row has a newer fence_id")
	} else if err != nil {
		return err
	}
	var balance int64
	if err := a.pool.QueryRow(ctx, "SELECT balance FROM rowmode_account WHERE id = 7").Scan(&balance); err != nil {
		return err
	}
	out.Printf("the balance is %d", balance)
	return nil
}

func run(ctx context.Context, out io.Writer, redisURL, postgresURL string) error {
	redisOptions, err := redis.ParseURL(redisURL)
	if err != nil {
		return errors.New("-redis is not a URL such as redis://127.0.0.1:6379")
	}
	rdb := redis.NewClient(redisOptions)
	defer func() { _ = rdb.Close() }()
	pool, err := pgxpool.New(ctx, postgresURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	if err := install(ctx, pool); err != nil {
		return err
	}
	a, err := newWorker(pool, rdb)
	if err != nil {
		return err
	}
	defer func() { _ = a.locker.Close() }()
	b, err := newWorker(pool, rdb)
	if err != nil {
		return err
	}
	defer func() { _ = b.locker.Close() }()
	if err := a.reset(ctx, 7, 100); err != nil {
		return err
	}
	return overtake(ctx, log.New(out, "", 0), a, b)
}

func main() {
	redisURL := flag.String("redis", "redis://127.0.0.1:6379", "URL of Redis")
	postgresURL := flag.String("postgres", "postgres://postgres@127.0.0.1:5432/postgres", "URL of a Postgres database")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *redisURL, *postgresURL); err != nil {
		log.Fatal(err)
	}
}
