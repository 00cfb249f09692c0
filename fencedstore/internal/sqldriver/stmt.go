package sqldriver

import (
	"context"
	"database/sql/driver"
)

// Stmt forwards to a driver's prepared statement. If the driver lacks an optional interface, Stmt
// falls back as database/sql would.
type Stmt struct {
	driver.Stmt
	// Conn checks the arguments if the driver's statement has no CheckNamedValue.
	Conn Conn
}

// ExecContext implements driver.StmtExecContext.
func (s Stmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if e, ok := s.Stmt.(driver.StmtExecContext); ok {
		return e.ExecContext(ctx, args)
	}
	return s.Exec(positional(args)) // lib/pq's COPY statement has no ExecContext
}

// QueryContext implements driver.StmtQueryContext.
func (s Stmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	if q, ok := s.Stmt.(driver.StmtQueryContext); ok {
		return q.QueryContext(ctx, args)
	}
	return s.Query(positional(args))
}

// CheckNamedValue implements driver.NamedValueChecker.
func (s Stmt) CheckNamedValue(v *driver.NamedValue) error {
	if n, ok := s.Stmt.(driver.NamedValueChecker); ok {
		return n.CheckNamedValue(v)
	}
	return s.Conn.CheckNamedValue(v)
}

func positional(args []driver.NamedValue) []driver.Value {
	values := make([]driver.Value, len(args))
	for i, arg := range args {
		values[i] = arg.Value
	}
	return values
}

// Named converts the arguments of Exec or Query to the form that ExecContext and QueryContext take.
func Named(args []driver.Value) []driver.NamedValue {
	named := make([]driver.NamedValue, len(args))
	for i, arg := range args {
		named[i] = driver.NamedValue{Ordinal: i + 1, Value: arg}
	}
	return named
}
