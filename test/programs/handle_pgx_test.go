package programs_test

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres"
)

// pgxHandle implements handle for a bare pgx pool, or for a postgres.Repo that wraps it.
type pgxHandle struct {
	pool *pgxpool.Pool
	db   interface {
		postgres.DBTX
		postgres.DB
	}
	store    *postgres.Store // nil for the bare pool
	locker   *fencedlock.Locker
	txs      []pgx.Tx // the transaction and its savepoints
	callback *callback[pgx.Tx]
}

func (h *pgxHandle) supports(s step) bool {
	switch s.variant {
	case prepared, preparedEarly, onConn:
		return len(h.txs) > 0
	default:
		return s.variant != preparedOnDB && s.variant != afterSet
	}
}

func (*pgxHandle) pin(context.Context) error { return nil }
func (*pgxHandle) unpin()                    {}
func (h *pgxHandle) tx() pgx.Tx              { return h.txs[len(h.txs)-1] }
func (h *pgxHandle) inUse() int              { return int(h.pool.Stat().AcquiredConns()) }
func (h *pgxHandle) reconnect()              { h.pool.Reset() }

func (h *pgxHandle) begin(ctx context.Context, s step, resource string) (_ context.Context, err error) {
	var opts pgx.TxOptions
	if s.opts.Isolation != sql.LevelDefault {
		opts.IsoLevel = pgx.TxIsoLevel(strings.ToLower(s.opts.Isolation.String()))
	}
	if s.opts.ReadOnly {
		opts.AccessMode = pgx.ReadOnly
	}
	var tx pgx.Tx
	switch {
	case len(h.txs) > 0:
		tx, err = h.tx().Begin(ctx)
	case s.variant == doTx && h.store != nil:
		return h.enter(suspendDoTx(ctx, h.locker, h.store, h.store.WithTxOptions(opts), resource))
	case s.variant == inTx && h.store != nil:
		return h.enter(suspend(func(fn func(context.Context, pgx.Tx) error) error {
			return h.store.InTxOptions(ctx, must(fencedstore.FromContext(ctx)), opts, func(tx pgx.Tx) error { return fn(ctx, tx) })
		}))
	case s.variant == inBatch:
		batch := &pgx.Batch{}
		batch.BeginTx(opts)
		results := h.db.SendBatch(ctx, batch)
		tx = results.Tx()
		if err = results.Close(); err != nil {
			_ = tx.Rollback(background)
		}
	default:
		tx, err = h.db.BeginTx(ctx, opts)
	}
	if err == nil {
		h.txs = append(h.txs, tx)
	}
	return ctx, err
}

func (h *pgxHandle) enter(c *callback[pgx.Tx]) (context.Context, error) {
	if c.result == nil {
		h.callback = c
		h.txs = append(h.txs, c.tx)
	}
	return c.ctx, c.result
}

func (h *pgxHandle) end(ctx context.Context, op op) error {
	tx := h.tx()
	h.txs = h.txs[:len(h.txs)-1]
	switch {
	case h.callback != nil && h.callback.tx == tx:
		return h.callback.end(op)
	case op == commit:
		return tx.Commit(ctx)
	}
	return tx.Rollback(ctx)
}

func (h *pgxHandle) send(ctx context.Context, c call) reply {
	var target postgres.DBTX = h.db
	if len(h.txs) > 0 {
		target = h.tx()
	}
	text := strings.Join(c.texts, "; ")
	switch c.variant {
	case leftOpen:
		rows, err := target.Query(ctx, text)
		if err != nil {
			return reply{err: err}
		}
		return reply{close: func() error { return pgxRows(rows, nil).err }}
	case asQueryRow:
		return firstRow(target.QueryRow(ctx, text, c.args[0]...))
	case asCopy:
		n, err := target.CopyFrom(ctx, pgx.Identifier{"entry"}, []string{"id"}, pgx.CopyFromRows(c.args))
		return reply{values: []string{fmt.Sprint(n, " rows")}, err: err}
	case inBatch:
		return sendBatch(ctx, target, c)
	case onConn:
		target = h.tx().Conn()
	case prepared, preparedEarly:
		name := fmt.Sprint("s", crc32.ChecksumIEEE([]byte(text)))
		if _, err := h.tx().Prepare(c.prepareContext(ctx), name, text); err != nil {
			return reply{err: err}
		}
		text = name
	default:
	}
	if c.wantsRows {
		return pgxRows(target.Query(ctx, text, c.args[0]...))
	}
	tag, err := target.Exec(ctx, text, c.args[0]...)
	return reply{values: []string{tag.String()}, err: err}
}

func sendBatch(ctx context.Context, target postgres.DBTX, c call) (r reply) {
	batch := &pgx.Batch{}
	for i, text := range c.texts {
		batch.Queue(text, c.args[i]...)
	}
	results := target.SendBatch(ctx, batch)
	for range c.texts {
		r.add(pgxRows(results.Query()))
	}
	r.err = cmp.Or(results.Close(), r.err)
	return r
}

func pgxRows(rows pgx.Rows, err error) (r reply) {
	if err != nil {
		return reply{err: err}
	}
	for rows.Next() {
		r.add(firstRow(rows))
	}
	r.err = cmp.Or(rows.Err(), r.err)
	return r
}

func (h *pgxHandle) askIdle(query string) (replies []reply) {
	for _, conn := range h.pool.AcquireAllIdle(background) {
		replies = append(replies, firstRow(conn.QueryRow(background, query)), firstRow(conn.QueryRow(background, query)))
		conn.Release()
	}
	return replies
}
