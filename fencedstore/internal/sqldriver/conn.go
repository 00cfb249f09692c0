// Package sqldriver has building blocks for wrapping a database/sql driver: connections and
// statements that implement the optional driver interfaces, and rows that can be buffered. It knows
// nothing of fences.
package sqldriver

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"reflect"
)

// OpenConnector returns the connector that sql.Open(driverName, dsn) would use.
func OpenConnector(driverName, dsn string) (driver.Connector, error) {
	db, err := sql.Open(driverName, dsn) // there is no other way to look up a driver by name
	if err != nil {
		return nil, err
	}
	defer func() { _ = db.Close() }()
	return NewConnector(db.Driver(), dsn)
}

// NewConnector returns the connector of d for dsn.
func NewConnector(d driver.Driver, dsn string) (driver.Connector, error) {
	if d, ok := d.(driver.DriverContext); ok {
		return d.OpenConnector(dsn)
	}
	return dsnConnector{d, dsn}, nil
}

type dsnConnector struct {
	driver driver.Driver
	dsn    string
}

// Connect implements driver.Connector.
func (c dsnConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }

// Driver implements driver.Connector.
func (c dsnConnector) Driver() driver.Driver { return c.driver }

// Conn forwards to a driver's connection. If the driver lacks an optional interface, Conn falls
// back as database/sql would.
type Conn struct{ driver.Conn }

// BeginTx implements driver.ConnBeginTx, which the driver must have.
func (c Conn) BeginTx(ctx context.Context, opts driver.TxOptions) (driver.Tx, error) {
	if b, ok := c.Conn.(driver.ConnBeginTx); ok {
		return b.BeginTx(ctx, opts)
	}
	return nil, fmt.Errorf("%T has no BeginTx: %w", c.Conn, errors.ErrUnsupported)
}

// PrepareContext implements driver.ConnPrepareContext.
func (c Conn) PrepareContext(ctx context.Context, query string) (driver.Stmt, error) {
	if p, ok := c.Conn.(driver.ConnPrepareContext); ok {
		return p.PrepareContext(ctx, query)
	}
	return c.Prepare(query)
}

// ExecContext implements driver.ExecerContext.
func (c Conn) ExecContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	if e, ok := c.Conn.(driver.ExecerContext); ok {
		return e.ExecContext(ctx, query, args)
	}
	return nil, driver.ErrSkip
}

// QueryContext implements driver.QueryerContext.
func (c Conn) QueryContext(ctx context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	if q, ok := c.Conn.(driver.QueryerContext); ok {
		return q.QueryContext(ctx, query, args)
	}
	return nil, driver.ErrSkip
}

// CheckNamedValue implements driver.NamedValueChecker.
func (c Conn) CheckNamedValue(v *driver.NamedValue) error {
	if n, ok := c.Conn.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return driver.ErrSkip
}

// Ping implements driver.Pinger.
func (c Conn) Ping(ctx context.Context) error {
	if p, ok := c.Conn.(driver.Pinger); ok {
		return p.Ping(ctx)
	}
	return nil
}

// ResetSession implements driver.SessionResetter.
func (c Conn) ResetSession(ctx context.Context) error {
	if r, ok := c.Conn.(driver.SessionResetter); ok {
		return r.ResetSession(ctx)
	}
	return nil
}

// IsValid implements driver.Validator.
func (c Conn) IsValid() bool {
	v, ok := c.Conn.(driver.Validator)
	return !ok || v.IsValid()
}

// The results of [Conn.Package] for the supported drivers.
const (
	Pgx      = "github.com/jackc/pgx/v5/stdlib"
	LibPQ    = "github.com/lib/pq"
	Pgdriver = "github.com/uptrace/bun/driver/pgdriver"
	MySQL    = "github.com/go-sql-driver/mysql"
)

// Package returns the import path of the driver's connection type. It tells drivers apart without
// importing them, which would register them.
func (c Conn) Package() string {
	if t := reflect.TypeOf(c.Conn); t.Kind() == reflect.Pointer {
		return t.Elem().PkgPath()
	}
	return ""
}

// NoRetry hides driver.ErrBadConn in err, so that database/sql does not retry the call. The result
// still matches everything else that err matches.
func NoRetry(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return noRetryError{err}
	}
	return err
}

type noRetryError struct{ error }

// Is matches whatever the wrapped error matches, except driver.ErrBadConn.
func (e noRetryError) Is(target error) bool {
	return target != driver.ErrBadConn && errors.Is(e.error, target)
}

// As implements errors.As.
func (e noRetryError) As(target any) bool { return errors.As(e.error, target) }
