package dialect

import (
	"context"
	"database/sql/driver"
	"reflect"
	"strconv"

	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// statementCache keeps the guards of a lib/pq connection prepared. Otherwise each would take two
// round trips.
type statementCache struct {
	conn          *sqlwrap.Conn
	prepared      map[string]driver.Stmt
	poolerChecked bool // prepared is nil if the connection leads to a pooler
}

// run is a [pgguard.RunFunc].
func (c *statementCache) run(ctx context.Context, sql string, args ...any) error {
	if err := c.checkDirect(ctx); err != nil {
		return err
	}
	if c.prepared == nil || len(args) == 0 {
		return c.conn.Run(ctx, sql, args...)
	}
	stmt := c.prepared[sql]
	if stmt == nil {
		var err error
		if stmt, err = c.conn.PrepareContext(ctx, sql); err != nil {
			return err
		}
		c.prepared[sql] = stmt
	}
	// The statement would wait for its cancel request. lib/pq sends one anyway, for the transaction that ctx has begun.
	err := c.conn.RunPrepared(context.WithoutCancel(ctx), stmt, args...)
	if pgerr.HasCode(err, pgerr.CodeNoStatement) {
		clear(c.prepared)
	}
	return err
}

// checkDirect enables the cache if the server process is the one that accepted the connection. A
// pooler makes up a process ID. Behind it, lib/pq's name for a statement could be another client's.
func (c *statementCache) checkDirect(ctx context.Context) error {
	if c.poolerChecked {
		return nil
	}
	pid, err := c.conn.QueryText(ctx, "select pg_catalog.pg_backend_pid()")
	if err != nil {
		return err
	}
	c.poolerChecked = true
	conn := reflect.ValueOf(c.conn.Driver()).Elem()
	for _, name := range []string{"pid", "processID"} { // by the version of lib/pq
		if field := conn.FieldByName(name); field.CanInt() && strconv.FormatInt(field.Int(), 10) == pid {
			c.prepared = map[string]driver.Stmt{}
		}
	}
	return nil
}
