package demo

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/examples/billing/service"
)

const (
	schema = "billing_example"
	// schemaComment tells the demo's schema from anybody else's.
	schemaComment = "made by github.com/fenced-go/fenced/examples/billing, which drops it at every run"
	// openingBalance is what every account owes before the night, in cents.
	openingBalance = 500
)

// jobsTable is the queue of -mode queue: one job for each account.
const jobsTable = `
CREATE TABLE jobs (
  id      bigint PRIMARY KEY REFERENCES accounts (id),
  attempt bigint      NOT NULL DEFAULT 0,
  due     timestamptz NOT NULL DEFAULT now(),
  done_at timestamptz
);
CREATE INDEX jobs_due ON jobs (due, id) WHERE done_at IS NULL;
INSERT INTO jobs (id) SELECT id FROM accounts;`

// newAccount returns an account in its initial state, before any billing.
func newAccount(id int64) service.Account {
	return service.Account{ID: id, Email: fmt.Sprintf("customer%d@example.com", id), Fee: 30 + 3*id, Balance: openingBalance}
}

// installTables makes the schema anew. Without unique, an account can have two invoices for a night.
func installTables(ctx context.Context, conn *pgx.Conn, accounts int, unique bool) error {
	return pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		var ours bool
		err := tx.QueryRow(ctx, "SELECT coalesce(obj_description(to_regnamespace($1), 'pg_namespace') = $2, to_regnamespace($1) IS NULL)", schema, schemaComment).Scan(&ours)
		if err != nil {
			return err
		}
		if !ours {
			return unusable("the schema %s exists and is not the example's; rename it, or use another database", schema)
		}
		script := "DROP SCHEMA IF EXISTS " + schema + " CASCADE; CREATE SCHEMA " + schema +
			"; COMMENT ON SCHEMA " + schema + " IS '" + schemaComment + "'; SET LOCAL search_path = " + schema + ";" + service.Schema
		if !unique {
			script += "ALTER TABLE invoices DROP CONSTRAINT invoice_once;"
		}
		if _, err := tx.Exec(ctx, script); err != nil {
			return err
		}
		rows := pgx.CopyFromSlice(accounts, func(i int) ([]any, error) {
			a := newAccount(int64(i) + 1)
			return []any{a.ID, a.Email, night, a.Fee, a.Balance}, nil
		})
		if _, err := tx.CopyFrom(ctx, pgx.Identifier{schema, "accounts"}, []string{"id", "email", "opened", "fee", "balance"}, rows); err != nil {
			return err
		}
		_, err = tx.Exec(ctx, jobsTable)
		return err
	})
}
