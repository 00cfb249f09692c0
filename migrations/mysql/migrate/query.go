package migrate

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"

	"github.com/pressly/goose/v3/database"
)

// queryInt returns the single value of a query. NULL becomes 0.
//
// If a tracer panics in sql.Conn.QueryRowContext, closing that sql.Conn blocks forever. So queryInt
// prefers sql.Conn.Raw, which ends the session after a panic, and so frees the migration lock.
func queryInt(ctx context.Context, db database.DBTxConn, query string) (int64, error) {
	var n sql.NullInt64
	err := driver.ErrSkip
	if conn, ok := db.(*sql.Conn); ok {
		err = conn.Raw(func(raw any) error { return queryDriver(ctx, raw, query, &n) })
	}
	if errors.Is(err, driver.ErrSkip) {
		err = db.QueryRowContext(ctx, query).Scan(&n)
	}
	return n.Int64, err
}

// queryDriver scans the single value of a query into dest. It returns driver.ErrSkip if conn runs
// only prepared statements.
func queryDriver(ctx context.Context, conn any, query string, dest sql.Scanner) error {
	queryer, ok := conn.(driver.QueryerContext)
	if !ok {
		return driver.ErrSkip
	}
	rows, err := queryer.QueryContext(ctx, query, nil)
	if err != nil {
		return err
	}
	row := make([]driver.Value, 1)
	err = rows.Next(row)
	switch {
	case err == nil:
		err = dest.Scan(row[0])
	case errors.Is(err, io.EOF):
		err = sql.ErrNoRows
	}
	return errors.Join(err, rows.Close())
}
