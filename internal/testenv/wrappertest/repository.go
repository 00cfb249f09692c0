package wrappertest

import (
	"context"
	"database/sql"

	"github.com/fenced-go/fenced/fencedstore"
)

// PayPrepared withdraws 1 from account 7 with a prepared statement. It prepares the statement
// without a fence, as a repository does at start-up, and executes it with ctx.
func PayPrepared(ctx context.Context, db *sql.DB) error {
	stmt, err := db.PrepareContext(fencedstore.WithoutFences(ctx), "UPDATE account SET balance = balance - $1 WHERE id = 7")
	if err != nil {
		return err
	}
	defer func() { _ = stmt.Close() }()
	return errorOf(stmt.ExecContext(ctx, 1))
}

// WantPaymentsGuarded checks that the wrapper guards the writes of pay. It calls pay without a
// fence, with fences that must be refused, and with a valid fence. After each call, it checks the
// errors and the balance.
//
// pay must withdraw 1 from account 7 through each API that it tests, and return each API's error by
// name.
func (w Client) WantPaymentsGuarded(pay func(ctx context.Context) map[string]error) {
	balance := int64(100)
	try := func(ctx context.Context, want error) {
		for name, err := range pay(ctx) {
			w.Want(name, err, want)
			if want == nil {
				balance--
			}
		}
		w.WantBalance(balance)
	}
	held := w.Hold(w.T.Context(), "r", 5)
	try(w.T.Context(), nil)
	for id, want := range map[int64]error{4: fencedstore.ErrStale, 5: fencedstore.ErrFenceReused, 6: fencedstore.ErrNotClaimed} {
		try(fencedstore.NewContext(held, fencedstore.Fence{Resource: "r", ID: id, Holder: "other"}), want)
	}
	check(w.T, w.Exec(w.T.Context(), "SELECT fencedstore.protect('account', 'r')"))
	try(held, nil)
	try(w.Hold(w.T.Context(), "another resource", 1), fencedstore.ErrNoFence)
}

func preparedStatementIsGuarded(w Client) {
	w.WantPaymentsGuarded(func(ctx context.Context) map[string]error {
		return map[string]error{"prepared": PayPrepared(ctx, w.DB)}
	})
}
