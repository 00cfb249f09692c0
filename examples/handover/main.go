// Command handover takes the lock of an order in an HTTP handler, and has a worker in another
// process ship the order and release the lock. The ticket travels through a Redis Stream.
// If Redis loses that stream, its orders stay unshipped, so give Redis persistence.
//
//	go run ./examples/handover -postgres postgres://postgres@127.0.0.1:5432/postgres serve
//	go run ./examples/handover -postgres postgres://postgres@127.0.0.1:5432/postgres work
//	curl -X POST http://127.0.0.1:8080/orders/7
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/migrations/migrate"
)

const (
	stream = "handover:orders"
	group  = "shipping"
	// schema takes a lock, because both processes may create the table at once.
	schema = `DO $$ BEGIN
		PERFORM pg_advisory_xact_lock(hashtext('handover_order'));
		CREATE TABLE IF NOT EXISTS handover_order (name text PRIMARY KEY, status text NOT NULL, parcels int NOT NULL DEFAULT 0);
	END $$`
)

// shop holds the connections and the Locker of one process.
type shop struct {
	rdb    *redis.Client
	db     *sql.DB
	locker *fencedlock.Locker
}

// withShop connects, calls fn, and disconnects.
func withShop(ctx context.Context, redisURL, postgresURL string, fn func(shop) error) error {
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
	return fn(shop{rdb, db, locker})
}

// serve answers requests until ctx ends, and then finishes those under way.
func (s shop) serve(ctx context.Context, addr string) error {
	server := &http.Server{Addr: addr, Handler: s.handler(), ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}

func run(role, redisURL, postgresURL, addr string) error {
	if role != "serve" && role != "work" {
		return errors.New("usage: handover [flags] serve|work")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	return withShop(ctx, redisURL, postgresURL, func(s shop) error {
		if role == "serve" {
			return s.serve(ctx, addr)
		}
		return s.work(ctx, time.Minute)
	})
}

func main() {
	redisURL := flag.String("redis", "redis://127.0.0.1:6379", "URL of Redis")
	postgresURL := flag.String("postgres", "postgres://postgres@127.0.0.1:5432/postgres", "URL of a Postgres database")
	addr := flag.String("listen", "127.0.0.1:8080", "address to serve on")
	flag.Parse()
	if err := run(flag.Arg(0), *redisURL, *postgresURL, *addr); err != nil {
		log.Fatal(err)
	}
}
