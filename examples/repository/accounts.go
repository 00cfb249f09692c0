package main

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// DB is what the repository needs of a pool. Both *pgxpool.Pool and *postgres.Repo implement it.
type DB interface {
	postgres.DBTX // Exec, Query, QueryRow, SendBatch and CopyFrom
	Begin(ctx context.Context) (pgx.Tx, error)
	BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error)
}

// Accounts is an ordinary pgx repository. Its methods know nothing of fences.
type Accounts struct {
	db DB // was *pgxpool.Pool
}

// Balance returns the balance of an account.
func (a *Accounts) Balance(ctx context.Context, id int64) (int64, error) {
	var balance int64
	err := a.db.QueryRow(ctx, "SELECT balance FROM demo_account WHERE id = $1", id).Scan(&balance)
	return balance, err
}

// SetBalance overwrites the balance of an account.
func (a *Accounts) SetBalance(ctx context.Context, id, balance int64) error {
	_, err := a.db.Exec(ctx, "UPDATE demo_account SET balance = $1 WHERE id = $2", balance, id)
	return err
}
