package wrappertest

import (
	"context"
	"database/sql"
	"database/sql/driver"

	"github.com/fenced-go/fenced/fencedstore"
)

// dsnConnector is what sql.Open makes of a driver that has only Open.
type dsnConnector struct {
	driver driver.Driver
	dsn    string
}

// Connect implements [driver.Connector].
func (c dsnConnector) Connect(context.Context) (driver.Conn, error) { return c.driver.Open(c.dsn) }

// Driver implements [driver.Connector].
func (c dsnConnector) Driver() driver.Driver { return c.driver }

// tracer hides the types of a connector and its connections, as tracing libraries do.
type tracer struct{ driver.Connector }

// tracedConn is what a tracer forwards.
type tracedConn interface {
	driver.Conn
	driver.ConnBeginTx
	driver.ExecerContext
	driver.QueryerContext
}

// Connect implements [driver.Connector].
func (t tracer) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := t.Connector.Connect(ctx)
	if traced, ok := conn.(tracedConn); ok {
		return struct{ tracedConn }{traced}, err
	}
	return conn, err
}

func handleBuiltOnTheDriverIsGuarded(w Client) {
	connectors := map[string]driver.Connector{"Open": dsnConnector{w.DB.Driver(), w.URL}}
	if d, ok := w.DB.Driver().(driver.DriverContext); ok {
		c, err := d.OpenConnector(w.URL)
		check(w.T, err)
		connectors["OpenConnector"] = c
		connectors["the Driver of OpenConnector"] = dsnConnector{c.Driver(), w.URL}
	}
	stale, _ := w.lock(w.T.Context(), "r", 1)
	held, _ := w.lock(w.T.Context(), "r", 2)
	for name, plain := range connectors {
		for name, c := range map[string]driver.Connector{name: plain, name + " with a tracer": tracer{plain}} {
			w.subtest(name, func(w Client) {
				w.resetBalance()
				db := sql.OpenDB(c)
				defer func() { _ = db.Close() }()
				h := sqlHandle(db)
				for ctx, want := range map[context.Context]error{stale: fencedstore.ErrStale, held: nil} {
					w.Want("exec", h.Exec(ctx, PayOne), want)
					w.Want("query", h.Scan(ctx, PayOne+" RETURNING id", new(int64)), want)
					w.Want("prepared", PayPrepared(ctx, db), want)
					w.Want("transaction", h.InTx(ctx, func(tx Handle) error { return tx.Exec(ctx, PayOne) }), want)
				}
				w.WantBalance(96)
			})
		}
	}
}
