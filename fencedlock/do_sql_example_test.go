package fencedlock_test

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// The database checks the fence of every query that gets the function's context.
func ExampleLocker_Do() {
	var (
		db     *sql.DB            // from postgres.OpenSQL
		locker *fencedlock.Locker // with the result of postgres.NewSQL in Options.Stores
	)
	ctx := context.Background()

	err := locker.Do(ctx, "account/42", nil, func(ctx context.Context, _ fencedstore.Fence) error {
		var balance int64
		err := db.QueryRowContext(ctx, "SELECT balance FROM account WHERE id = 42").Scan(&balance)
		if err != nil {
			return err
		}
		_, err = db.ExecContext(ctx, "UPDATE account SET balance = $1 WHERE id = 42", balance-30)
		return err
	})
	fmt.Println(err)
}
