package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"

	"github.com/go-redsync/redsync/v4"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/fenced-go/fenced/bench/internal/rounds"
	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

const (
	updateSQL = "UPDATE account SET balance = balance + 1 WHERE id = $1"
	lockSQL   = "SELECT pg_advisory_xact_lock($1)"
)

var (
	unlock  = redis.NewScript("return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])")
	errHeld = errors.New("the lock was not acquired")
)

type jobs struct {
	rdb    *redis.Client
	pool   *pgxpool.Pool
	store  *postgres.Store
	locker *fencedlock.Locker
	peer   *redsync.Redsync
	done   [maxWorkers]int
}

func newJobs(rdb *redis.Client, pool *pgxpool.Pool) (*jobs, error) {
	// By default, the store opens spare connections when the pool is exhausted, which would give it
	// an advantage over the other variants. Setting ClaimDB turns that off.
	store, err := postgres.New(pool, &postgres.Options{ClaimDB: pool})
	if err != nil {
		return nil, err
	}
	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
	return &jobs{rdb: rdb, pool: pool, store: store, locker: locker, peer: redsync.New(redsyncpool.NewPool(rdb))}, err
}

func (j *jobs) variants() []rounds.Variant {
	variant := func(name string, job func(ctx context.Context, row int) error) rounds.Variant {
		return rounds.Variant{Name: name, Do: func(ctx context.Context, worker int) error {
			j.done[worker]++
			return job(ctx, worker*rowsEach+j.done[worker]%rowsEach)
		}}
	}
	return []rounds.Variant{
		variant("setnx", j.setnx), variant("fenced", j.fenced), variant("redsync", j.redsync),
		variant("advisory", j.advisory), variant("batched", j.batched),
	}
}

func (j *jobs) verify(ctx context.Context) error {
	var want int
	for _, n := range j.done {
		want += n
	}
	return verifyUpdates(ctx, j.pool, want)
}

func verifyUpdates(ctx context.Context, pool *pgxpool.Pool, want int) error {
	var got int
	if err := pool.QueryRow(ctx, "SELECT sum(balance) FROM account").Scan(&got); err != nil || got == want {
		return err
	}
	return fmt.Errorf("%d jobs made %d updates", want, got)
}

func lockName(row int) string { return "account/" + strconv.Itoa(row) }

func (j *jobs) fenced(ctx context.Context, row int) error {
	return j.locker.Do(ctx, lockName(row), nil, func(ctx context.Context, f fencedstore.Fence) error {
		_, err := j.store.Exec(ctx, f, updateSQL, row)
		return err
	})
}

func (j *jobs) setnx(ctx context.Context, row int) error {
	return withSetNX(ctx, j.rdb, lockName(row), func() error {
		_, err := j.pool.Exec(ctx, updateSQL, row)
		return err
	})
}

func withSetNX(ctx context.Context, rdb *redis.Client, name string, fn func() error) error {
	token := rand.Text()
	if ok, err := rdb.SetNX(ctx, name, token, fencedlock.DefaultTTL).Result(); !ok {
		return errors.Join(errHeld, err)
	}
	return errors.Join(fn(), unlock.Run(ctx, rdb, []string{name}, token).Err())
}

func (j *jobs) redsync(ctx context.Context, row int) error {
	m := j.peer.NewMutex(lockName(row), redsync.WithExpiry(fencedlock.DefaultTTL))
	if err := m.LockContext(ctx); err != nil {
		return err
	}
	_, err := j.pool.Exec(ctx, updateSQL, row)
	_, unlockErr := m.UnlockContext(ctx)
	return errors.Join(err, unlockErr)
}

func (j *jobs) advisory(ctx context.Context, row int) error {
	return pgx.BeginFunc(ctx, j.pool, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, lockSQL, row); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, updateSQL, row)
		return err
	})
}

func (j *jobs) batched(ctx context.Context, row int) error {
	b := &pgx.Batch{}
	b.Queue(lockSQL, row)
	b.Queue(updateSQL, row)
	return j.pool.SendBatch(ctx, b).Close()
}
