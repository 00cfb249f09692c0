package claim

import (
	"context"
	"encoding/json"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// lookupLane avoids the spare connection of single claims. Such a claim may be waiting for the very
// transaction that needs the lookup.
const lookupLane = claimpool.GroupLane

// LookUpPgx reports for each fence whether it, or a newer fence, is claimed in the database of db.
// It uses a second connection, because the snapshot of tx may be older than the claims.
func (c *Claimer) LookUpPgx(ctx context.Context, db pgxconn.DB, tx pgx.Tx, fences []fencedstore.Fence) ([]bool, error) {
	// Prefer the pool for claims, because open transactions may fill a pooler behind db.
	if claims, ok := c.pool.(pgxPool); ok {
		claimed, err := lookUpInPool(ctx, pgxPool{pool: claims.pool, spare: true}, fences)
		if !pgerr.HasCode(err, pgerr.CodePrivilege) { // the role for claims may lack the right to guard
			return claimed, err
		}
	}
	if pool, ok := db.(*pgxpool.Pool); ok {
		return lookUpInPool(ctx, pgxPool{pool: pool, spare: true}, fences)
	}
	// db may have no other connection than that of tx.
	second, err := pgxconn.ConnectLike(ctx, tx.Conn())
	if err != nil {
		return nil, err
	}
	defer func() { _ = second.Close(ctx) }()
	return lookUpInPool(ctx, &pgxDB{db: second}, fences)
}

// LookUpSQL is [Claimer.LookUpPgx] for a transaction of database/sql. A connector does not know its sql.DB,
// so the second connection is a spare one.
func LookUpSQL(ctx context.Context, wrapper *sqlwrap.Connector, fences []fencedstore.Fence) ([]bool, error) {
	if pool := poolBelow(wrapper); pool != nil {
		return lookUpInPool(ctx, pgxPool{pool: pool, spare: true}, fences)
	}
	second, release, err := claimpool.AcquireSQLSpare(ctx, wrapper, lookupLane)
	if err != nil {
		return nil, err
	}
	defer release()
	return lookUp(ctx, sqlConn{SQLConn: second}, fences)
}

func lookUpInPool(ctx context.Context, p pool, fences []fencedstore.Fence) ([]bool, error) {
	second, release, err := p.acquire(ctx, lookupLane)
	if err != nil {
		return nil, err
	}
	defer release()
	return lookUp(ctx, second, fences)
}

func lookUp(ctx context.Context, c conn, fences []fencedstore.Fence) (claimed []bool, err error) {
	setup, query := pgsql.LookUp(fences)
	err = pgerr.Retry(func() error {
		text, err := c.query(ctx, query, true, setup...)
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(text), &claimed)
	})
	return claimed, err
}
