package programs_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv/parity"
)

// sqlStore is the SQLStore of Postgres or MySQL.
type sqlStore interface {
	fencedstore.Claimer
	WithTxOptions(opts sql.TxOptions) fencedstore.TxStore[*sql.Tx]
}

type sqlHandle struct {
	client   client
	db       *sql.DB
	store    sqlStore // nil for a bare handle
	locker   *fencedlock.Locker
	conn     *sql.Conn
	tx       *sql.Tx
	callback *callback[*sql.Tx]
}

func (h *sqlHandle) supports(s step) bool {
	switch s.variant {
	case asCopy:
		return h.client.name == "pq" && h.tx != nil
	case doTx:
		return h.conn == nil
	case afterSet:
		return h.client.isMySQL() && h.conn != nil
	case leftOpen:
		// Skip two cases in which open rows break even without fenced. database/sql hangs if a
		// sql.Conn loses its connection. In a transaction, pgdriver mistakes the rows for the next
		// result.
		return (h.tx != nil && h.client.name != "pgdriver") || (h.tx == nil && h.conn == nil)
	default:
		// Exclude onConn, because database/sql hangs if a sql.Conn breaks during a transaction.
		return s.variant != inBatch && s.variant != inTx && s.variant != onConn
	}
}

func (h *sqlHandle) pin(ctx context.Context) (err error) {
	h.conn, err = h.db.Conn(ctx)
	return err
}

func (h *sqlHandle) unpin() {
	if h.conn != nil {
		_ = h.conn.Close()
		h.conn = nil
	}
}

func (h *sqlHandle) begin(ctx context.Context, s step, resource string) (_ context.Context, err error) {
	if s.variant == afterSet {
		_, err = h.conn.ExecContext(background, "set transaction read only")
	}
	switch {
	case err != nil:
	case s.variant == doTx && h.store != nil:
		h.callback = suspendDoTx(ctx, h.locker, h.store, h.store.WithTxOptions(s.opts), resource)
		h.tx = h.callback.tx
		return h.callback.ctx, h.callback.result
	case h.conn != nil:
		h.tx, err = h.conn.BeginTx(ctx, &s.opts)
	default:
		h.tx, err = h.db.BeginTx(ctx, &s.opts)
	}
	return ctx, err
}

func (h *sqlHandle) end(_ context.Context, op op) error {
	tx := h.tx
	h.tx = nil
	switch {
	case h.callback != nil && h.callback.tx == tx:
		return h.callback.end(op)
	case op == commit:
		return tx.Commit()
	}
	return tx.Rollback()
}

func (h *sqlHandle) send(ctx context.Context, c call) reply {
	var target parity.Handle = h.db
	if h.tx != nil {
		target = h.tx
	} else if h.conn != nil {
		target = h.conn
	}
	text := strings.Join(c.texts, "; ")
	switch c.variant {
	case leftOpen:
		rows, err := target.QueryContext(ctx, text) //nolint:rowserrcheck // a later step does
		if err != nil {
			return reply{err: err}
		}
		return reply{close: func() error { return cmp.Or(rows.Close(), rows.Err()) }}
	case asQueryRow:
		return firstRow(target.QueryRowContext(ctx, text, c.args[0]...))
	case asCopy:
		return reply{err: h.copy(ctx, c.args[0])}
	case prepared, preparedEarly, preparedOnDB:
		return h.sendPrepared(ctx, target, c)
	default:
	}
	if c.wantsRows {
		return sqlRows(target.QueryContext(ctx, text, c.args[0]...))
	}
	return sqlResult(target.ExecContext(ctx, text, c.args[0]...))
}

func (h *sqlHandle) sendPrepared(ctx context.Context, target parity.Handle, c call) reply {
	movesToTx := c.variant == preparedOnDB && h.tx != nil
	if movesToTx {
		target = h.db
	}
	original, err := target.PrepareContext(c.prepareContext(ctx), c.texts[0])
	if err != nil {
		return reply{err: err}
	}
	defer func() { _ = original.Close() }()
	stmt := original
	if movesToTx {
		stmt = h.tx.StmtContext(ctx, stmt) //nolint:sqlclosecheck // the transaction does
	}
	if c.wantsRows {
		return sqlRows(stmt.QueryContext(ctx, c.args[0]...))
	}
	return sqlResult(stmt.ExecContext(ctx, c.args[0]...))
}

func (h *sqlHandle) copy(ctx context.Context, row []any) (err error) {
	stmt, err := h.tx.PrepareContext(ctx, "COPY entry (id) FROM STDIN")
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, stmt.Close()) }()
	if _, err = stmt.ExecContext(ctx, row...); err == nil {
		_, err = stmt.ExecContext(ctx)
	}
	return err
}

func sqlResult(result sql.Result, err error) reply {
	if err != nil {
		return reply{err: err}
	}
	n, _ := result.RowsAffected()
	return reply{values: []string{fmt.Sprint(n, " rows")}}
}

func sqlRows(rows *sql.Rows, err error) (r reply) {
	if err != nil {
		return reply{err: err}
	}
	for more := true; more; more = rows.NextResultSet() {
		for rows.Next() {
			r.add(firstRow(rows))
		}
	}
	r.err = cmp.Or(rows.Err(), rows.Close(), r.err)
	return r
}

func (h *sqlHandle) inUse() int { return h.db.Stats().InUse }

func (h *sqlHandle) askIdle(query string) (replies []reply) {
	for h.db.Stats().Idle > 0 {
		conn := must(h.db.Conn(background))
		defer func() { _ = conn.Close() }()
		replies = append(replies, firstRow(conn.QueryRowContext(background, query)), firstRow(conn.QueryRowContext(background, query)))
	}
	return replies
}

func (h *sqlHandle) reconnect() {
	h.db.SetMaxIdleConns(0)
	h.db.SetMaxIdleConns(2)
}
