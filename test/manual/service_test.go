package manual_test

import (
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// This file has the service of docs/getting-started.md, whose three calls every entrance shows.

type Service struct {
	locker   *fencedlock.Locker
	store    *postgres.SQLStore
	accounts Accounts // on the wrapped handle
}

func (s *Service) Recalculate(ctx context.Context, id int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour) // limits the wait and the work
	defer cancel()
	return s.locker.Do(ctx, fmt.Sprint("account/", id), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		balance, err := s.accounts.ComputeBalance(ctx, id) // slow; this ctx carries the fence
		if err != nil {
			return err
		}
		return s.accounts.SetBalance(ctx, id, balance) // refused after a takeover
	})
}

func (s *Service) Pay(ctx context.Context, id int64, key string, amount int64) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	names := []string{fmt.Sprint("account/", id)}
	return fencedlock.DoTx(ctx, s.locker, s.store, names, nil, func(ctx context.Context, tx *sql.Tx) error {
		accounts := Accounts{db: tx} // send every query through tx
		if paid, err := accounts.HasPayment(ctx, id, key); paid || err != nil {
			return err // a retry with the same key pays nothing
		}
		if err := accounts.AddPayment(ctx, id, key, amount); err != nil {
			return err
		}
		return accounts.Debit(ctx, id, amount)
	})
}

func (s *Service) BillNightly(ctx context.Context, zone *time.Location) error {
	job := fencedlock.Job{Name: "fees", Period: 24 * time.Hour, Offset: 2 * time.Hour, Location: zone}
	return s.locker.Every(ctx, "billing", job, nil, func(ctx context.Context, _ fencedstore.Fence, due time.Time) error {
		return s.Bill(ctx, due)
	})
}

func (s *Service) Bill(ctx context.Context, due time.Time) error {
	day := due.Format(time.DateOnly)
	key := "fee/" + day // a repeated run bills nobody twice; clients' keys need another prefix
	ids, err := s.accounts.Unbilled(ctx, day, key)
	if err != nil {
		return err
	}
	var failed error
	for _, i := range rand.Perm(len(ids)) { // in random order, so that a stuck account starves no other
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := s.Pay(ctx, ids[i], key, 1); err != nil {
			slog.ErrorContext(ctx, "billing has failed", "account", ids[i], "err", err)
			failed = err // fails the run, after the other accounts
		}
	}
	return failed
}

// Accounts is the reader's repository, which knows nothing of fenced.
type Accounts struct {
	db interface {
		ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
		QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
		QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
	}
	stall func() // if set, runs between the read and the write of Recalculate
}

func (a Accounts) ComputeBalance(ctx context.Context, id int64) (balance int64, err error) {
	err = a.db.QueryRowContext(ctx, "SELECT 100 - coalesce(sum(amount), 0) FROM payment WHERE account = $1", id).Scan(&balance)
	if a.stall != nil {
		a.stall()
	}
	return balance, err
}

func (a Accounts) SetBalance(ctx context.Context, id, balance int64) error {
	_, err := a.db.ExecContext(ctx, "UPDATE account SET balance = $1 WHERE id = $2", balance, id)
	return err
}

func (a Accounts) HasPayment(ctx context.Context, id int64, key string) (paid bool, err error) {
	err = a.db.QueryRowContext(ctx, "SELECT count(*) > 0 FROM payment WHERE account = $1 AND request = $2", id, key).Scan(&paid)
	return paid, err
}

func (a Accounts) AddPayment(ctx context.Context, id int64, key string, amount int64) error {
	_, err := a.db.ExecContext(ctx, "INSERT INTO payment VALUES ($1, $2, $3)", id, key, amount)
	return err
}

func (a Accounts) Debit(ctx context.Context, id, amount int64) error {
	_, err := a.db.ExecContext(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", amount, id)
	return err
}

// Unbilled lists the accounts that were opened before day, and have no payment with key.
func (a Accounts) Unbilled(ctx context.Context, day, key string) (ids []int64, err error) {
	rows, err := a.db.QueryContext(ctx, `SELECT id FROM account
		WHERE opened < $1 AND id NOT IN (SELECT account FROM payment WHERE request = $2)`, day, key)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			return nil, err
		}
		ids = append(ids, id)
	}
	return ids, rows.Err()
}
