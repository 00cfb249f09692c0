package dialect

import (
	"context"
	"database/sql/driver"
	"reflect"
	"strconv"

	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// statementCache caches the prepared guard statements of one lib/pq connection. Without the cache,
// each guard would take two round trips.
type statementCache struct {
	conn          *sqlwrap.Conn
	prepared      map[string]driver.Stmt
	poolerChecked bool // checkDirect has run; if it found a pooler, the cache stays nil
}

// run executes sql, through a cached prepared statement where possible.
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
	// Strip ctx's cancellation, because lib/pq hangs if it cancels a prepared statement while the
	// server is unresponsive. We lose nothing: lib/pq has watched ctx since BEGIN, and cancels the
	// query from a background goroutine.
	err := c.conn.RunPrepared(context.WithoutCancel(ctx), stmt, args...)
	if pgerr.HasCode(err, pgerr.CodeNoStatement) {
		clear(c.prepared)
	}
	return err
}

// checkDirect enables the cache only if we are connected directly to Postgres. Behind a pooler,
// clients share server sessions, so the names of their prepared statements could collide.
func (c *statementCache) checkDirect(ctx context.Context) error {
	if c.poolerChecked {
		return nil
	}
	pid, err := c.conn.QueryText(ctx, "select pg_catalog.pg_backend_pid()")
	if err != nil {
		return err
	}
	c.poolerChecked = true
	// Compare the server's real process ID with the one that lib/pq got at login. A pooler sends a
	// made-up ID at login, so a match means a direct connection.
	conn := reflect.ValueOf(c.conn.Driver()).Elem()
	for _, name := range []string{"pid", "processID"} { // the field's name depends on the version of lib/pq
		if field := conn.FieldByName(name); field.CanInt() && strconv.FormatInt(field.Int(), 10) == pid {
			c.prepared = map[string]driver.Stmt{}
		}
	}
	return nil
}
