package postgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqldriver"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// sqlTx is a transaction of an sqlConn. Until a fence guards it, it only forwards.
type sqlTx struct {
	conn  *sqlConn
	inner driver.Tx
	ctx   context.Context // of BeginTx
	guard txGuard

	implicit    bool      // it was begun for one statement, and ends with it
	escaped     bool      // SQL text ended it before any fence guarded it
	lastSent    time.Time // when its last statement was sent
	maybeFailed bool      // a statement returned an error
	err         error     // why it was rolled back ahead of Commit or Rollback
}

// begin opens c.tx, guarded by fs if there are any.
func (c *sqlConn) begin(ctx context.Context, fs fences, opts driver.TxOptions) error {
	if c.tx != nil || c.textTx && !fs.none() {
		return invalid("connection", "is in a transaction that this call is not part of: begin it with BeginTx, and use its sql.Tx")
	}
	guard := txGuard{exec: c.Run, isHere: c.connector.isHere, idle: c.connector.idle, readOnly: opts.ReadOnly}
	opts.ReadOnly = opts.ReadOnly && fs.none() // see readOnlySQL
	err := retried(func() error {
		inner, err := c.Conn.BeginTx(ctx, opts)
		if err != nil {
			return err
		}
		t := &sqlTx{conn: c, inner: inner, ctx: ctx, guard: guard, lastSent: time.Now()}
		c.tx, c.textTx = t, false
		if !fs.none() {
			if err = guard.exec.all(ctx, t.guard.opening(fs)); err != nil {
				_ = t.Rollback()
			}
		}
		return err
	})
	if err == nil || fs.none() {
		return err
	}
	return failed(ctx, "begin", fs.first(), fs.refused(c.dropIfReadOnly(ctx, err)))
}

// admit returns nil if a statement may be sent. Otherwise the transaction is rolled back.
func (t *sqlTx) admit(ctx context.Context, query string, text sqlscan.Text) error {
	if t.err != nil {
		return t.err
	}
	t.lastSent = time.Now()
	err := t.guard.before(ctx, query, text)
	if err == nil && t.guard.active() {
		if err = checkInTx(text, sql.ErrTxDone); t.escaped {
			err = invalid("sql", "has a fence, but earlier SQL text has ended its transaction")
		}
	}
	if err != nil {
		_ = t.rollback()
		t.err = err
	}
	return err
}

// statementEnded returns the error for the caller of a statement that ended with err, and
// ends an implicit transaction.
func (t *sqlTx) statementEnded(ctx context.Context, err error) error {
	if err == nil {
		if t.implicit {
			return t.Commit()
		}
		return nil
	}
	t.maybeFailed = true
	if t.implicit {
		_ = t.Rollback() // so database/sql may retry an ErrBadConn
		err = t.conn.dropIfReadOnly(ctx, err)
	} else if hasCode(err, codeReadOnly) && !t.guard.readOnly {
		t.conn.bad, err = true, readOnly(err)
	}
	return withCause(ctx, unfenced(err))
}

// Commit implements driver.Tx.
func (t *sqlTx) Commit() error {
	if err := t.committable(); err != nil {
		_ = t.Rollback()
		return fmt.Errorf("%w: %w", errNotCommitted, withCause(t.ctx, err))
	}
	t.conn.tx = nil
	if !t.guard.active() {
		return t.inner.Commit()
	}
	conn := pgxConnOf(t.conn)
	forgetUnreplicated(conn)
	err := t.inner.Commit()
	if err == nil {
		err = replicated(conn)
	}
	switch {
	case err == nil:
		return nil
	case notCommitted(err):
		return withCause(t.ctx, unfenced(err))
	}
	t.conn.bad = true
	unknown := &fencedstore.UnknownOutcomeError{Op: "commit", Fence: t.guard.initial.first(), Err: sqldriver.NoRetry(withCause(t.ctx, err))}
	return fencedstore.ReportWrite(t.ctx, unknown)
}

// committable returns why COMMIT must not be sent, or nil.
func (t *sqlTx) committable() error {
	switch {
	case t.err != nil || !t.guard.active():
		return t.err
	case t.ctx.Err() != nil:
		return t.ctx.Err()
	case t.maybeFailed || leaseOver(t.ctx) || time.Since(t.lastSent) > t.guard.idle/2:
		// Ask first. pgdriver reports the COMMIT of a failed transaction as a success, and
		// an eviction looks like a lost reply, as does an idle timeout to lib/pq.
		return t.conn.Run(t.ctx, "select 1")
	}
	return nil
}

// Rollback implements driver.Tx.
func (t *sqlTx) Rollback() error {
	t.conn.tx = nil
	if t.err == nil { // otherwise admit has rolled back
		return t.rollback()
	}
	return nil
}

func (t *sqlTx) rollback() error {
	err := t.inner.Rollback()
	t.conn.bad = t.conn.bad || err != nil
	return err
}
