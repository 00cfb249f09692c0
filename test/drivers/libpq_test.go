package drivers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv/wrappertest"
)

func TestCopyOfLibpqIsGuarded(t *testing.T) {
	t.Parallel()
	w := wrappertest.Open(t, libpq, database(t), false)
	copyIn := func(ctx context.Context) error {
		return inTx(t.Context(), w.DB, func(tx *sql.Tx) error {
			stmt, err := tx.PrepareContext(ctx, "COPY account FROM STDIN")
			if err != nil {
				return err
			}
			defer func() { _ = stmt.Close() }()
			return errors.Join(errorOf(stmt.ExecContext(ctx, 8, 1)), errorOf(stmt.ExecContext(ctx)))
		})
	}
	stale, held := w.Hold(t.Context(), "r", 1), w.Hold(t.Context(), "r", 2)
	w.Want("stale", copyIn(stale), fencedstore.ErrStale)
	w.Want("a fence that comes with the rows", inTx(t.Context(), w.DB, func(tx *sql.Tx) error {
		stmt, err := tx.PrepareContext(t.Context(), "COPY account FROM STDIN")
		check(t, err)
		defer func() { _ = stmt.Close() }()
		return errorOf(stmt.ExecContext(held, 8, 1))
	}), fencedstore.ErrInvalidArgument)
	w.Want("held", errors.Join(copyIn(held), w.Scan(held, "SELECT id FROM account WHERE id = 8", new(int64))), nil)
}
