package pgxconn

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// Queue adapts pgx.Batch.Queue to [pgsql.Statement] values.
func Queue(b *pgx.Batch, statements ...pgsql.Statement) {
	for _, st := range statements {
		b.Queue(st.SQL, st.Args...)
	}
}

// QueryRow runs st and scans its single row. It reads the whole reply, so in autocommit it also
// returns any error of the commit.
func QueryRow(ctx context.Context, db Sender, st pgsql.Statement, dest ...any) error {
	b := &pgx.Batch{}
	b.Queue(st.SQL, st.Args...).QueryRow(func(row pgx.Row) error { return row.Scan(dest...) })
	return db.SendBatch(ctx, b).Close()
}

// QueryAll scans all rows of st.
func QueryAll[T any](ctx context.Context, db Sender, st pgsql.Statement, scan pgx.RowToFunc[T]) (all []T, err error) {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, err
	}
	b := &pgx.Batch{}
	b.Queue(st.SQL, st.Args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, scan)
		return err
	})
	err = db.SendBatch(ctx, b).Close()
	return all, err
}
