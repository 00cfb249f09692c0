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
	return Send(ctx, db, b)
}

// QueryAll adds st to b, sends b, and scans all rows of st.
func QueryAll[T any](ctx context.Context, db Sender, b *pgx.Batch, st pgsql.Statement, scan pgx.RowToFunc[T]) (all []T, err error) {
	if err := pgerr.Package.CheckContext(ctx); err != nil {
		return nil, err
	}
	b.Queue(st.SQL, st.Args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, scan)
		return err
	})
	err = Send(ctx, db, b)
	return all, err
}

// Send sends b and runs its callbacks. The last statement must have a callback. An error that follows
// that statement's result may come from the commit, so Send passes it through [pgerr.AtCommit].
func Send(ctx context.Context, db Sender, b *pgx.Batch) error {
	last := b.QueuedQueries[len(b.QueuedQueries)-1]
	read := last.Fn
	finished := false
	last.Fn = func(br pgx.BatchResults) error {
		err := read(br)
		finished = err == nil
		return err
	}
	err := db.SendBatch(ctx, b).Close()
	if finished {
		return pgerr.AtCommit(err)
	}
	return err
}
