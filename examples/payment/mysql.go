package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// mysqlPayoutSchema has a binary key, because the default collations ignore case.
var mysqlPayoutSchema = []string{
	`CREATE TABLE payout (
		payout_key varbinary(255) PRIMARY KEY,
		account bigint,
		amount bigint CHECK (amount > 0),
		paid boolean DEFAULT false,
		FOREIGN KEY (account) REFERENCES account (id))`,
	`ALTER TABLE account ADD CHECK (balance >= 0)`,
}

// mysqlWallet is the wallet for MySQL and MariaDB, which need a transaction where Postgres needs
// one statement.
type mysqlWallet struct {
	locker *fencedlock.Locker
	db     *sql.DB // from mysql.OpenSQL
}

// reserve records the payout and debits the account in one transaction, at most once per key. If a
// different payout has the same key, the INSERT fails with a duplicate-key error.
func (w mysqlWallet) reserve(ctx context.Context, p payout) (isNew, isPaid bool, err error) {
	tx, err := w.db.BeginTx(ctx, nil)
	if err != nil {
		return false, false, err
	}
	defer func() { _ = tx.Rollback() }()
	err = tx.QueryRowContext(ctx, "SELECT paid FROM payout WHERE payout_key = ? AND account = ? AND amount = ?",
		p.key, p.account, p.amount).Scan(&isPaid)
	if !errors.Is(err, sql.ErrNoRows) {
		return false, isPaid, err
	}
	_, err = tx.ExecContext(ctx, "INSERT INTO payout VALUES (?, ?, ?, false)", p.key, p.account, p.amount)
	if err != nil {
		return false, false, err
	}
	_, err = tx.ExecContext(ctx, "UPDATE account SET balance = balance - ? WHERE id = ?", p.amount, p.account)
	if err != nil {
		return false, false, err
	}
	return true, false, tx.Commit()
}

// PayOut is wallet.PayOut, with its UPDATE adapted to MySQL. To port
// PayOutAtMostOnce, make the same change.
func (w mysqlWallet) PayOut(ctx context.Context, p payout, pay payFunc) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		_, isPaid, err := w.reserve(ctx, p)
		if err != nil || isPaid {
			return err
		}
		if err := pay(ctx, p); err != nil { // sends p.key, so the provider drops a repeat
			return err
		}
		_, err = w.db.ExecContext(ctx, "UPDATE payout SET paid = true WHERE payout_key = ?", p.key)
		return err
	})
}

// Refund undoes a payout that the provider has declined for good. It is safe to repeat.
func (w mysqlWallet) Refund(ctx context.Context, p payout) error {
	return w.locker.Do(ctx, fmt.Sprint("account/", p.account), nil, func(ctx context.Context, _ fencedstore.Fence) error {
		tx, err := w.db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		defer func() { _ = tx.Rollback() }()
		_, err = tx.ExecContext(ctx, `UPDATE account JOIN payout ON account.id = payout.account
			SET balance = balance + payout.amount WHERE payout_key = ? AND NOT paid`, p.key)
		if err != nil {
			return err
		}
		_, err = tx.ExecContext(ctx, "DELETE FROM payout WHERE payout_key = ? AND NOT paid", p.key)
		if err != nil {
			return err
		}
		return tx.Commit()
	})
}
