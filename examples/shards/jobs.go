package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

var (
	errSameTenant = errors.New("a transfer needs two different tenants")
	errKeyReused  = errors.New("the key belongs to a payment of another amount")
)

// deposit adds amount to a tenant's balance. After an error, repeat it with the same key.
func (s *service) deposit(ctx context.Context, tenant, key string, amount int64) error {
	return s.do(ctx, tenant, "account/"+tenant, func(ctx context.Context, home *shard) error {
		return pay(ctx, home.db, tenant, key, amount)
	})
}

// transfer pays from one tenant to another, in two commits. After an error, the debit may have
// committed without the credit, so the caller must repeat the transfer with the same key.
func (s *service) transfer(ctx context.Context, payer, payee, key string, amount int64) error {
	if payer == payee {
		return errSameTenant
	}
	key = fmt.Sprintf("%q from %q to %q", key, payer, payee) // two payers may choose the same key
	return retryIfMoved(func() error {
		from, err := s.lookUp(ctx, payer)
		if err != nil {
			return err
		}
		to, err := s.lookUp(ctx, payee)
		if err != nil {
			return err
		}
		names := []string{"account/" + payer, "account/" + payee}
		opts := claimAtBoth(from.shard, to.shard) // AcquireOptions with both stores
		return s.locker.DoMany(ctx, names, opts, func(ctx context.Context, _ []fencedstore.Fence) error {
			if err := errors.Join(s.confirm(ctx, from), s.confirm(ctx, to)); err != nil {
				return err
			}
			if err := pay(ctx, from.shard.db, payer, key, -amount); err != nil {
				return err
			}
			return pay(ctx, to.shard.db, payee, key, amount)
		})
	})
}

// pay changes a balance, once for each key. Only the lock keeps other jobs from writing between
// its reads and its writes.
func pay(ctx context.Context, db *postgres.Repo, tenant, key string, amount int64) error {
	var paid int64
	err := db.QueryRow(ctx, "SELECT amount FROM payment WHERE tenant = $1 AND key = $2", tenant, key).Scan(&paid)
	if err == nil {
		if paid != amount {
			return errKeyReused
		}
		return nil
	}
	if !errors.Is(err, pgx.ErrNoRows) {
		return err
	}
	balance, err := readBalance(ctx, db, tenant)
	if err != nil {
		return err
	}
	var batch pgx.Batch // one transaction
	batch.Queue("INSERT INTO payment VALUES ($1, $2, $3)", tenant, key, amount)
	batch.Queue("INSERT INTO account VALUES ($1, $2) ON CONFLICT (tenant) DO UPDATE SET balance = $2", tenant, balance+amount)
	return db.SendBatch(ctx, &batch).Close()
}

func readBalance(ctx context.Context, db *postgres.Repo, tenant string) (int64, error) {
	var balance int64
	err := db.QueryRow(ctx, "SELECT balance FROM account WHERE tenant = $1", tenant).Scan(&balance)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, nil
	}
	return balance, err
}

// describe tells a tenant's balance and shard.
func (s *service) describe(ctx context.Context, tenant string) (string, error) {
	var text string
	err := s.do(ctx, tenant, "account/"+tenant, func(ctx context.Context, home *shard) error {
		balance, err := readBalance(ctx, home.db, tenant)
		if err != nil {
			return err
		}
		text = fmt.Sprintf("%q has %d on shard %s", tenant, balance, home.name)
		return nil
	})
	return text, err
}
