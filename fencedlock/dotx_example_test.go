package fencedlock_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// A transfer locks both accounts, and changes them in one transaction. The program
// examples/transfer also shows the set-up.
func ExampleDoTx() {
	var (
		locker *fencedlock.Locker           // from fencedlock.New
		store  fencedstore.TxStore[*sql.Tx] // from postgres.NewSQL
	)
	accounts := []string{"account/1", "account/2"}
	err := fencedlock.DoTx(context.Background(), locker, store, accounts, nil, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 1"); err != nil {
			return err
		}
		_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance + 10 WHERE id = 2")
		return err
	})
	switch {
	case err == nil:
		fmt.Println("committed")
	case errors.Is(err, fencedstore.ErrUnknownOutcome):
		fmt.Println("perhaps committed: look before you try again")
	default:
		fmt.Println("not committed:", err)
	}
}
