package wrappertest

import (
	"context"
	"database/sql"

	"github.com/fenced-go/fenced/fencedstore"
)

// PayPrepared withdraws 1 from account 7. It prepares without the fence, as a repository does
// at start-up.
func PayPrepared(ctx context.Context, db *sql.DB) error {
	stmt, err := db.PrepareContext(fencedstore.WithoutFences(ctx), "UPDATE account SET balance = balance - $1 WHERE id = 7")
	if err != nil {
		return err
	}
	defer func() { _ = stmt.Close() }()
	return errorOf(stmt.ExecContext(ctx, 1))
}

// WantPaymentsGuarded calls pay under no fence, refused fences and a held one. pay withdraws 1
// from account 7 in each of its ways, and returns their results by name.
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
