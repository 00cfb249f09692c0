package service

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Account is a customer. Fee is for one night. All money is in cents.
type Account struct {
	ID           int64
	Email        string
	Fee, Balance int64
}

// Invoice is what an account is billed for one night.
type Invoice struct {
	AccountID int64
	Night     time.Time
	Amount    int64
}

// Repository is ordinary pgx code on the tables of schema.sql. It knows nothing of fences.
type Repository struct {
	DB interface { // a *pgxpool.Pool fits
		Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error)
		Query(ctx context.Context, sql string, args ...any) (pgx.Rows, error)
		Begin(ctx context.Context) (pgx.Tx, error)
	}
}

// Unbilled lists the accounts that have no invoice for night.
func (r Repository) Unbilled(ctx context.Context, night time.Time) ([]int64, error) {
	rows, _ := r.DB.Query(ctx, `SELECT id FROM accounts WHERE opened <= $1
		AND NOT EXISTS (SELECT FROM invoices WHERE account_id = id AND night = $1) ORDER BY id`, night)
	return pgx.CollectRows(rows, pgx.RowTo[int64]) // also returns the error of Query
}

// Account reads one account.
func (r Repository) Account(ctx context.Context, id int64) (Account, error) {
	rows, _ := r.DB.Query(ctx, "SELECT id, email, fee, balance FROM accounts WHERE id = $1", id)
	return pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[Account])
}

// Bill stores an invoice, the new balance and the email to send, in one transaction.
func (r Repository) Bill(ctx context.Context, inv Invoice, balance int64, e Email) error {
	var b pgx.Batch
	b.Queue("INSERT INTO invoices (account_id, night, amount) VALUES ($1, $2, $3)", inv.AccountID, inv.Night, inv.Amount)
	b.Queue("UPDATE accounts SET balance = $2 WHERE id = $1", inv.AccountID, balance)
	b.Queue("INSERT INTO outbox (key, recipient, body) VALUES ($1, $2, $3)", e.Key, e.To, e.Body)
	return pgx.BeginFunc(ctx, r.DB, func(tx pgx.Tx) error { return tx.SendBatch(ctx, &b).Close() })
}

// Unsent lists the emails that wait in the outbox.
func (r Repository) Unsent(ctx context.Context) ([]Email, error) {
	rows, _ := r.DB.Query(ctx, "SELECT key, recipient, body FROM outbox WHERE sent_at IS NULL ORDER BY key")
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Email])
}

// MarkSent records that the provider has accepted an email.
func (r Repository) MarkSent(ctx context.Context, key string) error {
	_, err := r.DB.Exec(ctx, "UPDATE outbox SET sent_at = now() WHERE key = $1 AND sent_at IS NULL", key)
	return err
}
