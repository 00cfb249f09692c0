package sqldriver

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
)

// Run executes an internal statement, and prepares it first if the driver requires that.
func (c Conn) Run(ctx context.Context, query string, args ...any) error {
	named, err := c.convertArgs(args)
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
	named, err := c.convertArgs(args)
	if err == nil {
		_, err = Stmt{stmt, c}.ExecContext(ctx, named)
	}
	return err
}

// convertArgs converts args as database/sql would.
func (c Conn) convertArgs(args []any) ([]driver.NamedValue, error) {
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

// QueryText runs an internal query and returns its single value as a string. If an error arrives
// after the value, for example because the commit failed, QueryText returns both.
func (c Conn) QueryText(ctx context.Context, query string, args ...any) (string, error) {
	named, err := c.convertArgs(args)
	if err != nil {
		return "", err
	}
	rows, err := c.queryAll(ctx, query, named)
	if len(rows) == 0 {
		return "", cmp.Or(err, io.EOF)
	}
	return rows[0][0], err
}

// QueryAll runs an internal query and returns all rows as strings. NULL becomes "".
func (c Conn) QueryAll(ctx context.Context, query string) ([][]string, error) {
	rows, err := c.queryAll(ctx, query, nil)
	if err != nil {
		return nil, err
	}
	return rows, nil
}

// queryAll runs query and returns its rows as strings. If the driver fails midway, queryAll returns
// the rows so far along with the error.
func (c Conn) queryAll(ctx context.Context, query string, args []driver.NamedValue) ([][]string, error) {
	rows, err := c.QueryContext(ctx, query, args)
	if errors.Is(err, driver.ErrSkip) {
		var stmt driver.Stmt
		if stmt, err = c.PrepareContext(ctx, query); err == nil {
			defer func() { _ = stmt.Close() }()
			rows, err = Stmt{stmt, c}.QueryContext(ctx, args)
		}
	}
	if err != nil {
		return nil, err
	}
	all, err := readText(rows)
	return all, cmp.Or(err, rows.Close())
}

func readText(rows driver.Rows) (all [][]string, err error) {
	values := make([]driver.Value, len(rows.Columns()))
	for err = rows.Next(values); err == nil; err = rows.Next(values) {
		row := make([]string, len(values))
		for i, value := range values {
			var text sql.NullString
			if err := text.Scan(value); err != nil {
				return nil, err
			}
			row[i] = text.String
		}
		all = append(all, row)
	}
	if isEOF(err) {
		return all, nil
	}
	return all, err
}
