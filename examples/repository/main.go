// Command repository fences an ordinary pgx repository. A holder pauses before its write, a successor
// takes over, and Postgres refuses the late write. It then protects the table, which refuses a write
// without a lock. docs/postgres.md has the steps for your own repository.
//
//	go run ./examples/repository -redis redis://127.0.0.1:6379 -postgres postgres://postgres@127.0.0.1:5432/postgres
package main

import (
	"context"
	"errors"
	"flag"
	"io"
	"log"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

const schema = `CREATE TABLE IF NOT EXISTS demo_account (id bigint PRIMARY KEY, balance bigint NOT NULL);
	SELECT fencedstore.unprotect('demo_account'); -- after an earlier run
	INSERT INTO demo_account VALUES (7, 100) ON CONFLICT (id) DO UPDATE SET balance = 100`

// install prepares the database. A service does this in its migrations.
func install(ctx context.Context, pool *pgxpool.Pool) error {
	db := stdlib.OpenDBFromPool(pool)
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil {
		return err
	}
	_, err := pool.Exec(ctx, schema)
	return err
}

// takeOver stands for a second process, which gets the lock of a paused holder and writes 70.
func takeOver(ctx context.Context, pool *pgxpool.Pool, rdb *redis.Client) error {
	store, locker, err := setUp(ctx, pool, rdb)
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()

	// A frozen process would stop renewing its lease. The demo ends the lease at once.
	held, err := locker.Inspect(ctx, "account/7")
	if err != nil {
		return err
	}
	if err := locker.ForceRelease(ctx, "account/7", held.FenceID); err != nil {
		return err
	}
	return settle(ctx, store, locker, func() int64 { return 70 })
}

// writeLate pauses a holder before its write, until a successor has taken the lock and finished.
func writeLate(ctx context.Context, out *log.Logger, pool *pgxpool.Pool, rdb *redis.Client) error {
	store, locker, err := setUp(ctx, pool, rdb)
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()

	var successorErr error
	err = settle(ctx, store, locker, func() int64 {
		out.Print("A pauses before it writes 90")
		out.Print("B takes over, and writes 70")
		successorErr = takeOver(ctx, pool, rdb)
		return 90
	})
	if successorErr != nil {
		return successorErr
	}
	if errors.Is(err, fencedstore.ErrStale) {
		out.Print("A is refused with ErrStale")
	} else if err != nil {
		return err
	}
	return printBalance(ctx, out, pool)
}

// writeWithoutFence protects the table, and shows that a write without a lock is
// refused.
func writeWithoutFence(ctx context.Context, out *log.Logger, pool *pgxpool.Pool, rdb *redis.Client) error {
	store, locker, err := setUp(ctx, pool, rdb)
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()

	if _, err := pool.Exec(ctx, "SELECT fencedstore.protect_by('demo_account', 'id', 'account/')"); err != nil {
		return err
	}
	out.Print("the table is protected, and C takes no lock")
	accounts := &Accounts{db: store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})}
	err = accounts.SetBalance(ctx, 7, 0) // wrong: outside Do
	if errors.Is(err, fencedstore.ErrNoFence) {
		out.Print("C is refused with ErrNoFence")
	} else if err != nil {
		return err
	}
	return printBalance(ctx, out, pool)
}

func printBalance(ctx context.Context, out *log.Logger, pool *pgxpool.Pool) error {
	accounts := &Accounts{db: pool}
	balance, err := accounts.Balance(ctx, 7)
	if err != nil {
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
	logger := log.New(out, "", 0)
	if err := writeLate(ctx, logger, pool, rdb); err != nil {
		return err
	}
	return writeWithoutFence(ctx, logger, pool, rdb)
}

func main() {
	redisURL := flag.String("redis", "redis://127.0.0.1:6379", "URL of Redis")
	postgresURL := flag.String("postgres", "postgres://postgres@127.0.0.1:5432/postgres", "URL of a Postgres database")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, *redisURL, *postgresURL); err != nil {
		log.Fatal(err)
	}
}
