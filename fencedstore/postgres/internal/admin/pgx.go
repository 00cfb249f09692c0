package admin

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// Pgx returns a Client that runs its statements through pgx.
func Pgx(db pgxconn.DB) Client { return pgxClient{db} }

type pgxClient struct{ db pgxconn.DB }

func (c pgxClient) query(ctx context.Context, st pgsql.Statement, each func(row) error) error {
	_, err := pgxconn.QueryAll(ctx, c.db, &pgx.Batch{}, st, func(r pgx.CollectableRow) (struct{}, error) { return struct{}{}, each(r) })
	return err
}

func (c pgxClient) acquire(ctx context.Context) (conn, error) {
	acquired, err := pgxconn.Acquire(ctx, c.db)
	if err != nil {
		return nil, err
	}
	return pgxConn{acquired}, nil
}

type pgxConn struct{ conn *pgxconn.Conn }

func (c pgxConn) query(ctx context.Context, st pgsql.Statement, each func(row) error) error {
	return pgxClient{c.conn}.query(ctx, st, each)
}

func (c pgxConn) commit(ctx context.Context, st pgsql.Statement, dest ...any) (sent bool, err error) {
	return c.conn.InOwnTx(ctx, pgx.ReadWrite, func(tx pgx.Tx) error {
		return pgerr.AsSetupError(tx.QueryRow(ctx, st.SQL, st.Args...).Scan(dest...))
	})
}

func (c pgxConn) sent() bool { return c.conn.Sent() }

func (c pgxConn) release() { c.conn.Release() }
