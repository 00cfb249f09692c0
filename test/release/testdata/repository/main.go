// This service runs the code of examples/repository with a role that cannot migrate.
package main

import (
	"context"
	"log"
	"os"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Args[1])
	check(err)
	store, locker, err := setUp(ctx, pool, redis.NewClient(&redis.Options{Addr: os.Args[2]}))
	check(err)
	defer locker.Close()
	check(settle(ctx, store, locker, func() int64 { return 42 }))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
