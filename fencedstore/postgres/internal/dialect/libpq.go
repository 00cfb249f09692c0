package dialect

import (
	"context"
	"database/sql/driver"
	"errors"
	"reflect"
	"strconv"

	"github.com/fenced-go/fenced/fencedstore/internal/sqlwrap"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// openPrepared returns the openFunc of lib/pq, which commits the claim of DoTx before BEGIN.
func (s *session) openPrepared(cache *statementCache) openFunc {
	begin := s.openWith(cache.run)
	return func(ctx context.Context, opts sqlwrap.TxOptions, opening []pgsql.Statement) (driver.Tx, error) {
		if opts.Claim != nil {
			if err := cache.claim(ctx, pgsql.Statement(*opts.Claim)); err != nil {
				return nil, err
			}
			opts.Claim = nil
		}
		return begin(ctx, opts, opening)
	}
}

// statementCache keeps the guards of a lib/pq connection prepared, and the claims of DoTx. Otherwise
// each would take two round trips.
type statementCache struct {
	dialect  *Postgres
	conn     *sqlwrap.Conn
	prepared map[string]driver.Stmt
	checked  bool // prepared is nil if the connection leads to a pooler
}

// claim commits an unflushed claim. It refuses behind a pooler, which could give the transaction
// another session, whose commit might not flush.
func (c *statementCache) claim(ctx context.Context, claim pgsql.Statement) error {
	if err := c.checkDirect(ctx); err != nil {
		return err
	}
	if c.prepared == nil {
		return errors.ErrUnsupported
	}
	return c.run(ctx, claim.SQL, claim.Args...)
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
	err := c.conn.RunPrepared(ctx, stmt, args...)
	if pgerr.HasCode(err, pgerr.CodeNoStatement) {
		clear(c.prepared)
	}
	return err
}

// checkDirect enables the cache if the server process is the one that accepted the connection. A
// pooler makes up a process ID. Behind it, lib/pq's name for a statement could be another client's.
func (c *statementCache) checkDirect(ctx context.Context) error {
	if c.checked {
		return nil
	}
	pid, err := c.conn.QueryText(ctx, "select pg_catalog.pg_backend_pid()")
	if err != nil {
		return err
	}
	c.checked = true
	conn := reflect.ValueOf(c.conn.Driver()).Elem()
	for _, name := range []string{"pid", "processID"} { // by the version of lib/pq
		if field := conn.FieldByName(name); field.CanInt() && strconv.FormatInt(field.Int(), 10) == pid {
			c.prepared = map[string]driver.Stmt{}
		}
	}
	c.dialect.direct.Store(c.prepared != nil)
	return nil
}
