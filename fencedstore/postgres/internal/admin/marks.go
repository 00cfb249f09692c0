package admin

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// ChangeMarks commits st, which returns how many marks it changed.
func ChangeMarks(ctx context.Context, db pgxconn.DB, call pgerr.Call, st pgsql.Statement) (changed int64, err error) {
	conn, err := pgxconn.Acquire(ctx, db)
	if err != nil {
		return 0, call.Wrap(ctx, err)
	}
	defer conn.Release()
	sent, err := conn.InOwnTx(ctx, func(tx pgx.Tx) error {
		return pgerr.AsSetupError(tx.QueryRow(ctx, st.SQL, st.Args...).Scan(&changed))
	})
	switch {
	case pgerr.HasCode(err, pgerr.CodeNumbering):
		return 0, fmt.Errorf("%w: %w", pgerr.ErrNumbering, err)
	case err != nil:
		return 0, call.WrapCommit(ctx, err, sent)
	}
	return changed, nil
}
