// Billingd runs the billing service until SIGINT or SIGTERM.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedlock"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	for _, name := range []string{"REDIS_URL", "DATABASE_URL", "MAIL_URL", "HEALTH_ADDR"} {
		if os.Getenv(name) == "" {
			return fmt.Errorf("%s is not set", name)
		}
	}
	if u, err := url.Parse(os.Getenv("MAIL_URL")); err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http") {
		return errors.New("MAIL_URL is not like https://host/path")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal ends the process at once
	redisOptions, err := redis.ParseURL(os.Getenv("REDIS_URL"))
	if err != nil {
		return errors.New("REDIS_URL is not like redis://host:6379") // err may quote the password
	}
	redisOptions.ContextTimeoutEnabled = true // or go-redis ignores the deadline of /healthz
	rdb := redis.NewClient(redisOptions)
	defer func() { _ = rdb.Close() }()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		return err
	}
	defer pool.Close()
	job, locker, err := service.New(ctx, rdb, pool, service.HTTPMailer(os.Getenv("MAIL_URL")), fencedlock.Options{Logger: slog.Default()})
	if err != nil {
		return err
	}

	http.HandleFunc("GET /healthz", func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 2*time.Second)
		defer cancel()
		if rdb.Ping(ctx).Err() != nil || pool.Ping(ctx) != nil {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	health := &http.Server{Addr: os.Getenv("HEALTH_ADDR"), ReadHeaderTimeout: 5 * time.Second}
	served := make(chan error, 1)
	go func() { served <- health.ListenAndServe(); stop() }()

	// Shut down in order: the job releases its lock, then the Locker closes, then the clients.
	service.Nightly(ctx, job.Run)
	_ = health.Close()
	if err = <-served; errors.Is(err, http.ErrServerClosed) {
		err = nil
	}
	return errors.Join(err, locker.Close())
}
