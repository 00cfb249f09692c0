// Command payment pays through an API, loses its lock during the payment, and retries. The provider
// pays only once. README.md explains the recipe, which is in wallet.go.
//
//	go run ./examples/payment -redis redis://127.0.0.1:6379 -postgres postgres://postgres@127.0.0.1:5432/postgres
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

//go:embed schema.sql
var tables string

// The example's tables get their own schema, so that they cannot collide with yours. The advisory
// lock is needed because several processes may create the tables at once. After the wait for the
// lock, the connection's cache can still say that the schema is missing. Reading pg_namespace
// refreshes the cache.
const (
	schemaName   = "payment_example"
	createSchema = "SELECT pg_advisory_xact_lock(hashtext('" + schemaName + "')); SELECT FROM pg_namespace; CREATE SCHEMA IF NOT EXISTS " + schemaName + ";"
)

type config struct {
	redisURL    string
	postgresURL string
	hasKeys     bool // whether the provider has idempotency keys
}

// demonstrate opens an account with a balance of 100, and pays 30 out of it in two attempts.
func demonstrate(ctx context.Context, out io.Writer, w wallet, hasKeys bool) error {
	p := payout{key: rand.Text(), amount: 30}
	err := w.db.QueryRowContext(ctx, "INSERT INTO account (balance) VALUES (100) RETURNING id").Scan(&p.account)
	if err != nil {
		return err
	}
	payOut := w.PayOut
	if !hasKeys {
		payOut = w.PayOutAtMostOnce
	}
	var faultErr error
	api := &provider{
		hasKeys:  hasKeys,
		fault:    func() { faultErr = takeLockAway(ctx, w.locker, fmt.Sprint("account/", p.account)) },
		payments: map[string]int{},
	}

	err = payOut(ctx, p, api.pay)
	if faultErr != nil {
		return faultErr
	}
	if !errors.Is(err, fencedlock.ErrLost) {
		return errors.Join(errors.New("the first attempt should have lost its lock"), err)
	}
	_, _ = fmt.Fprintln(out, "the first attempt has paid, and has lost its lock")

	if err := payOut(ctx, p, api.pay); err != nil {
		return err
	}
	var balance int64
	err = w.db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = $1", p.account).Scan(&balance)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "the retry has succeeded: %d payment, balance %d\n", api.payments[p.key], balance)
	return err
}

// takeLockAway has the effect of a pause beyond the lease: the stores refuse the lock's holder.
func takeLockAway(ctx context.Context, locker *fencedlock.Locker, name string) error {
	status, err := locker.Inspect(ctx, name)
	if err != nil {
		return err
	}
	return locker.ForceRelease(ctx, name, status.FenceID)
}

func openDB(postgresURL string) (*sql.DB, error) {
	connConfig, err := pgx.ParseConfig(postgresURL)
	if err != nil {
		return nil, err
	}
	connConfig.RuntimeParams["search_path"] = schemaName
	return postgres.OpenSQL("pgx", stdlib.RegisterConnConfig(connConfig), nil) // instead of sql.Open
}

func run(ctx context.Context, out io.Writer, c config) error {
	redisOptions, err := redis.ParseURL(c.redisURL)
	if err != nil {
		return errors.New("-redis is not a URL such as redis://127.0.0.1:6379")
	}
	rdb := redis.NewClient(redisOptions)
	defer func() { _ = rdb.Close() }()
	db, err := openDB(c.postgresURL)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	if _, err := migrate.Up(ctx, db); err != nil { // a service does this with its other migrations
		return err
	}
	if _, err := db.ExecContext(ctx, createSchema+tables); err != nil {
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
	return demonstrate(ctx, out, wallet{locker: locker, db: db}, c.hasKeys)
}

func main() {
	var c config
	flag.StringVar(&c.redisURL, "redis", "redis://127.0.0.1:6379", "URL of Redis")
	flag.StringVar(&c.postgresURL, "postgres", "postgres://postgres@127.0.0.1:5432/postgres", "URL of a Postgres database")
	flag.BoolVar(&c.hasKeys, "keys", true, "whether the provider has idempotency keys")
	flag.Parse()
	if err := run(context.Background(), os.Stdout, c); err != nil {
		log.Fatal(err)
	}
}
