package sqldriver

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
)

// Run executes a statement of the wrapper's own.
func (c Conn) Run(ctx context.Context, query string, args ...any) error {
	named, err := c.convert(args)
	if err != nil {
		return err
	}
	if _, err := c.ExecContext(ctx, query, named); !errors.Is(err, driver.ErrSkip) {
		return err
	}
	stmt, err := c.PrepareContext(ctx, query)
	if err != nil {
		return err
	}
	defer func() { _ = stmt.Close() }()
	return c.RunPrepared(ctx, stmt, args...)
}

// RunPrepared is [Conn.Run] for a statement that was prepared on c.
func (c Conn) RunPrepared(ctx context.Context, stmt driver.Stmt, args ...any) error {
	named, err := c.convert(args)
	if err == nil {
		_, err = Stmt{stmt, c}.ExecContext(ctx, named)
	}
	return err
}

// convert converts args as database/sql would.
func (c Conn) convert(args []any) ([]driver.NamedValue, error) {
	named := make([]driver.NamedValue, len(args))
	for i, arg := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: arg}
		err := c.CheckNamedValue(&named[i])
		if errors.Is(err, driver.ErrSkip) {
			named[i].Value, err = driver.DefaultParameterConverter.ConvertValue(arg)
		}
		if err != nil {
			return nil, err
		}
	}
	return named, nil
}

// QueryText returns, as text, the one value of a query of the wrapper's own.
func (c Conn) QueryText(ctx context.Context, query string) (string, error) {
	rows, err := c.QueryContext(ctx, query, nil)
	if errors.Is(err, driver.ErrSkip) {
		var stmt driver.Stmt
		if stmt, err = c.PrepareContext(ctx, query); err == nil {
			defer func() { _ = stmt.Close() }()
			rows, err = Stmt{stmt, c}.QueryContext(ctx, nil)
		}
	}
	if err != nil {
		return "", err
	}
	var text sql.NullString
	row := make([]driver.Value, 1)
	if err = rows.Next(row); err == nil {
		err = text.Scan(row[0])
	}
	return text.String, cmp.Or(err, rows.Close())
}
