package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/examples/billing/service"
	"github.com/fenced-go/fenced/fencedstore"
)

// withStatements is a ledger that writes a statement file beside each invoice.
type withStatements struct {
	service.Ledger
	files files
	emit  func(step)
}

// Bill writes the statement file, then the invoice. The two writes are not atomic: if the invoice
// fails, the account stays unbilled, and the next run writes the same file again.
//
// A real service would stop when the file is refused as stale. The demo continues, to show that the
// database refuses the invoice too.
func (w withStatements) Bill(ctx context.Context, inv service.Invoice, e service.Email) error {
	err := w.files.write(ctx, inv.AccountID, statement(inv))
	if errors.Is(err, fencedstore.ErrStale) {
		f, _ := fencedstore.FromContext(ctx) // cannot fail: ErrStale implies that ctx has a fence
		refusal := step{Kind: fileRefused, Fence: f.ID, Account: inv.AccountID}
		refusal.setErr(err)
		w.emit(refusal)
	} else if err != nil {
		return fmt.Errorf("statement: %w", err)
	}
	return w.Ledger.Bill(ctx, inv, e)
}

func statementKey(account int64) string {
	return fmt.Sprintf("statements/%s/%05d.csv", night.Format(time.DateOnly), account)
}

func statement(inv service.Invoice) string {
	return fmt.Sprintf("account,night,cents\n%d,%s,%d\n", inv.AccountID, inv.Night.Format(time.DateOnly), inv.Amount)
}

// auditStatements compares the statements with the invoices. all is how many there should
// be, wrong how many are missing or say something else.
func auditStatements(ctx context.Context, conn *pgx.Conn, from files) (all, wrong int, err error) {
	rows, _ := conn.Query(ctx, "SELECT account_id, night, sum(amount)::bigint FROM invoices GROUP BY account_id, night")
	billed, err := pgx.CollectRows(rows, pgx.RowToStructByPos[service.Invoice])
	if err != nil {
		return 0, 0, err
	}
	wrong, err = wrongStatements(ctx, billed, from)
	return len(billed), wrong, err
}

// wrongStatements counts the invoices whose statement is missing or says
// something else.
func wrongStatements(ctx context.Context, billed []service.Invoice, from files) (wrong int, err error) {
	for _, inv := range billed {
		text, err := from.read(ctx, inv.AccountID)
		if err != nil && !errors.Is(err, fencedstore.ErrNotFound) {
			return 0, err
		}
		if text != statement(inv) {
			wrong++
		}
	}
	return wrong, nil
}
