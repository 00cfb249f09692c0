package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/fencedlock"
)

var errUsage = errors.New(`usage: shards [-timeout 2m] COMMAND

commands:
  add TENANT SHARD
  deposit TENANT KEY AMOUNT
  transfer PAYER PAYEE KEY AMOUNT
  show TENANT
  locate TENANT
  move TENANT SHARD
  purge TENANT SHARD

environment:
  REDIS       host:port of Redis; for a Cluster, several nodes with commas
  DIRECTORY   URL of the database with the directory
  SHARD_NAME  URL of the shard NAME, one variable for each shard`)

func main() {
	timeout := flag.Duration("timeout", 2*time.Minute, "limit for the whole command")
	flag.Usage = func() { fmt.Fprintln(os.Stderr, errUsage) }
	flag.Parse()
	if err := run(*timeout, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(timeout time.Duration, args []string) error {
	if os.Getenv("REDIS") == "" || os.Getenv("DIRECTORY") == "" {
		return errUsage
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	rdb := redis.NewUniversalClient(&redis.UniversalOptions{Addrs: strings.Split(os.Getenv("REDIS"), ",")})
	defer func() { _ = rdb.Close() }()
	locker, err := fencedlock.New(rdb, &fencedlock.Options{MaxWait: timeout / 2, Logger: slog.Default()})
	if err != nil {
		return err
	}
	defer func() { _ = locker.Close() }()

	s, err := openService(ctx, locker)
	if err != nil {
		return err
	}
	return s.dispatch(ctx, args)
}

// openService makes a pool for each database in the environment. The pools last until the process ends.
func openService(ctx context.Context, locker *fencedlock.Locker) (*service, error) {
	directory, err := pgxpool.New(ctx, os.Getenv("DIRECTORY"))
	if err != nil {
		return nil, errors.New("DIRECTORY is not a Postgres URL") // pgx's error might show a password
	}
	s := &service{locker: locker, directory: directory, shards: map[string]*shard{}}
	for _, entry := range os.Environ() {
		variable, url, _ := strings.Cut(entry, "=")
		name, isShard := strings.CutPrefix(variable, "SHARD_")
		if !isShard || name == "" || url == "" {
			continue
		}
		pool, err := pgxpool.New(ctx, url)
		if err != nil {
			return nil, fmt.Errorf("%s is not a Postgres URL", variable)
		}
		s.shards[name], err = newShard(name, pool)
		if err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *service) dispatch(ctx context.Context, args []string) error {
	is := func(command string, operands int) bool {
		return len(args) == 1+operands && args[0] == command
	}
	switch {
	case is("add", 2):
		return s.add(ctx, args[1], args[2])
	case is("deposit", 3):
		amount, err := parseAmount(args[3])
		if err != nil {
			return err
		}
		return s.deposit(ctx, args[1], args[2], amount)
	case is("transfer", 4):
		amount, err := parseAmount(args[4])
		if err != nil {
			return err
		}
		return s.transfer(ctx, args[1], args[2], args[3], amount)
	case is("show", 1):
		text, err := s.describe(ctx, args[1])
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(os.Stdout, text)
		return err
	case is("locate", 1):
		home, err := s.locate(ctx, args[1])
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(os.Stdout, home.shard.name, home.version)
		return err
	case is("move", 2):
		return s.move(ctx, args[1], args[2])
	case is("purge", 2):
		return s.purge(ctx, args[1], args[2])
	}
	return errUsage
}

func parseAmount(text string) (int64, error) {
	amount, err := strconv.ParseInt(text, 10, 32)
	if err != nil || amount <= 0 {
		return 0, fmt.Errorf("the amount %q is not a whole number from 1 to 2147483647\n%w", text, errUsage)
	}
	return amount, nil
}
