package demo

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// audit holds the counts that show whether the billing was correct.
type audit struct {
	Accounts, Invoices int
	Duplicates         int // invoices beyond one for an account and night
	WrongBalances      int // accounts that do not owe one fee for each billed night

	Emails, RepeatedEmails      int // emails delivered; duplicates that the provider dropped
	Statements, WrongStatements int // statement files expected; those missing or incorrect
}

func (a audit) right() bool {
	return a.Duplicates == 0 && a.WrongBalances == 0 && a.WrongStatements == 0 && a.Invoices == a.Accounts && a.Emails == a.Accounts
}

func auditTables(ctx context.Context, conn *pgx.Conn) (a audit, err error) {
	err = conn.QueryRow(ctx, `SELECT (SELECT count(*) FROM accounts), count(*), count(*) - count(DISTINCT (account_id, night)),
		(SELECT count(*) FROM accounts LEFT JOIN (SELECT account_id AS id, count(DISTINCT night) AS nights FROM invoices GROUP BY 1) billed USING (id)
		  WHERE balance <> $1 + fee * coalesce(nights, 0))
		FROM invoices`, openingBalance).Scan(&a.Accounts, &a.Invoices, &a.Duplicates, &a.WrongBalances)
	return a, err
}
