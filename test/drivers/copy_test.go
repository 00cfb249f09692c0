package drivers_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	bundriver "github.com/uptrace/bun/driver/pgdriver"

	"github.com/fenced-go/fenced/fencedstore"
	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
)

func TestCopyOfPgdriverIsGuardedByHand(t *testing.T) {
	t.Parallel()
	ctx, url := t.Context(), database(t)
	db, store := bun.NewDB(openSQL(t, "pg", url), pgdialect.New()), newStore(t, openPool(t, url), nil)
	copyIn := func(f fencedstore.Fence, rows string) error {
		conn, err := db.Conn(ctx)
		check(t, err)
		defer func() { _ = conn.Close() }()
		tx, err := conn.BeginTx(ctx, nil)
		check(t, err)
		defer func() { _ = tx.Rollback() }()
		if err := fencedpg.GuardSQL(ctx, tx.Tx, f); err != nil {
			return err
		}
		return errors.Join(errorOf(bundriver.CopyFrom(ctx, conn, strings.NewReader(rows), "COPY account FROM STDIN")), tx.Commit())
	}
	stale, held := claimed(t, store, 1), claimed(t, store, 2)
	if err := copyIn(stale, "8\t1\n"); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("stale: got %v, want ErrStale", err)
	}
	check(t, copyIn(held, "9\t1\n"))
	var sum int64
	if err := db.QueryRowContext(ctx, "SELECT sum(id) FROM account").Scan(&sum); err != nil || sum != 7+9 {
		t.Errorf("got IDs that sum to %d, %v, want 7 and 9", sum, err)
	}
}
