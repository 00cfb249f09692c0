package service

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

// Due is a night that an account has yet to be billed for.
type Due struct {
	AccountID int64
	Night     time.Time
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

// Unbilled lists each account's nights after its last invoice, up to night.
func (r Repository) Unbilled(ctx context.Context, night time.Time) ([]Due, error) {
	rows, _ := r.DB.Query(ctx, `SELECT id, next + n FROM accounts,
		LATERAL (SELECT greatest(opened, max(night) + 1) AS next FROM invoices WHERE account_id = id) i,
		generate_series(0, $1::date - next) n ORDER BY id, n`, night)
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Due]) // also returns the error of Query
}

// Account reads one account.
func (r Repository) Account(ctx context.Context, id int64) (Account, error) {
	rows, _ := r.DB.Query(ctx, "SELECT id, email, fee, balance FROM accounts WHERE id = $1", id)
	return pgx.CollectExactlyOneRow(rows, pgx.RowToStructByPos[Account])
}

// Bill stores an invoice, the new balance and the email to send, in one transaction.
func (r Repository) Bill(ctx context.Context, inv Invoice, e Email) error {
	b := newBatch()
	b.Queue("INSERT INTO invoices (account_id, night, amount) VALUES ($1, $2, $3)", inv.AccountID, inv.Night, inv.Amount)
	// Add to the balance, never set it: payments change it without the lock.
	b.Queue("UPDATE accounts SET balance = balance + $2 WHERE id = $1", inv.AccountID, inv.Amount)
	b.Queue("INSERT INTO outbox (key, recipient, body) VALUES ($1, $2, $3)", e.Key, e.To, e.Body)
	err := r.commit(ctx, b)
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && slices.Contains([]string{"22", "23", "P0"}, pg.Code[:2]) {
		return fmt.Errorf("%w: %w", ErrRejected, err) // invalid data, a constraint violation or a trigger's error
	}
	return err
}

// Unsent lists the emails that wait, shuffled so that one that always fails cannot block the rest.
func (r Repository) Unsent(ctx context.Context) ([]Email, error) {
	rows, _ := r.DB.Query(ctx, "SELECT key, recipient, body FROM outbox WHERE sent_at IS NULL ORDER BY random()")
	return pgx.CollectRows(rows, pgx.RowToStructByPos[Email])
}

// MarkSent records that the provider has accepted an email, or why it has rejected it.
func (r Repository) MarkSent(ctx context.Context, key, rejection string) error {
	b := newBatch()
	b.Queue("UPDATE outbox SET sent_at = now(), rejection = nullif($2, '') WHERE key = $1", key, rejection)
	return r.commit(ctx, b)
}

// newBatch returns a batch that waits at most a second for a row lock, so that one locked row
// cannot hold up the whole job.
func newBatch() *pgx.Batch {
	b := new(pgx.Batch)
	b.Queue("SET LOCAL lock_timeout = '1s'")
	return b
}

// commit runs b in one transaction. It returns ErrRejected if a row is locked.
func (r Repository) commit(ctx context.Context, b *pgx.Batch) error {
	err := pgx.BeginFunc(ctx, r.DB, func(tx pgx.Tx) error { return tx.SendBatch(ctx, b).Close() })
	if pg, ok := errors.AsType[*pgconn.PgError](err); ok && (pg.Code == "55P03" || pg.Code == "40P01") {
		return fmt.Errorf("%w: %w", ErrRejected, err) // lock_timeout expired, or a deadlock
	}
	return err
}
