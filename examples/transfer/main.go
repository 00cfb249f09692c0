// Command transfer moves money between two accounts, under a lock on each. Its repository
// is plain database/sql and knows nothing of fences.
//
//	go run ./examples/transfer -redis redis://127.0.0.1:6379 -postgres postgres://127.0.0.1:5432/bank
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

const schema = `CREATE TABLE IF NOT EXISTS transfer_account (id bigint PRIMARY KEY, balance bigint NOT NULL);
	INSERT INTO transfer_account VALUES (1, 100), (2, 100) ON CONFLICT DO NOTHING`

type accounts struct{ db *sql.DB }

func (a accounts) balance(ctx context.Context, id int64) (balance int64, err error) {
	if err := a.db.QueryRowContext(ctx, "SELECT balance FROM transfer_account WHERE id = $1", id).Scan(&balance); err != nil {
		return 0, fmt.Errorf("account %d: %w", id, err)
	}
	return balance, nil
}

func (a accounts) save(ctx context.Context, balances map[int64]int64) error {
	tx, err := a.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	for id, balance := range balances {
		if _, err := tx.ExecContext(ctx, "UPDATE transfer_account SET balance = $2 WHERE id = $1", id, balance); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// transfer locks every account that it writes. If it is paused and loses either lock to
// another transfer, the database refuses its save with fencedstore.ErrStale.
func transfer(ctx context.Context, locker *fencedlock.Locker, repo accounts, from, to, amount int64) error {
	resources := []string{fmt.Sprint("transfer_account/", from), fmt.Sprint("transfer_account/", to)}
	return locker.DoMany(ctx, resources, nil, func(ctx context.Context, _ []fencedstore.Fence) error {
		source, sourceErr := repo.balance(ctx, from)
		target, targetErr := repo.balance(ctx, to)
		if err := errors.Join(sourceErr, targetErr); err != nil {
			return err
		}
		if source < amount {
			return fmt.Errorf("account %d has only %d", from, source)
		}
		if err := repo.save(ctx, map[int64]int64{from: source - amount, to: target + amount}); err != nil {
			return err
		}
		log.Printf("moved %d: account %d has %d, account %d has %d", amount, from, source-amount, to, target+amount)
		return nil
	})
}

func run(ctx context.Context, redisURL, postgresURL string, from, to, amount int64) error {
	if from == to || amount <= 0 {
		return errors.New("a transfer needs two different accounts and a positive amount")
	}
	redisOptions, err := redis.ParseURL(redisURL)
	if err != nil {
		return errors.New("-redis is not a URL such as redis://127.0.0.1:6379")
	}
	rdb := redis.NewClient(redisOptions)
	defer func() { _ = rdb.Close() }()
	db, err := postgres.OpenSQL("pgx", postgresURL, nil) // instead of sql.Open
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil { // a service does this with its other migrations
		return err
	}
	if _, err := db.ExecContext(ctx, schema); err != nil {
		return err
	}
	store, err := postgres.NewSQL(db, nil)
	if err != nil {
		return err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()
	return transfer(ctx, locker, accounts{db}, from, to, amount)
}

func main() {
	redisURL := flag.String("redis", "redis://127.0.0.1:6379", "URL of Redis")
	postgresURL := flag.String("postgres", "postgres://127.0.0.1:5432/bank", "URL of a Postgres database")
	from := flag.Int64("from", 1, "account to take from")
	to := flag.Int64("to", 2, "account to pay into")
	amount := flag.Int64("amount", 10, "amount to move")
	flag.Parse()
	if err := run(context.Background(), *redisURL, *postgresURL, *from, *to, *amount); err != nil {
		log.Fatal(err)
	}
}
