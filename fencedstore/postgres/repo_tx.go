package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
)

// Begin is [Repo.BeginTx] with default options.
func (r *Repo) Begin(ctx context.Context) (pgx.Tx, error) { return r.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx begins a transaction that the fences of ctx guard, in one round trip. The caller
// ends it with Commit or Rollback. Its rules and errors are those of [Store.InTx].
//
// If the context of a statement carries further fences, they guard the transaction from
// that statement on, as by [Guard]. If that fails, as it does inside a savepoint
// ([ErrSavepoint]), the transaction is rolled back. Calls on Conn and LargeObjects add no
// fence.
func (r *Repo) BeginTx(ctx context.Context, opts pgx.TxOptions) (pgx.Tx, error) {
	fs, _, err := r.route(ctx, "begin")
	if err != nil {
		return nil, err
	}
	t, err := r.begin(ctx, fs, opts)
	if err != nil {
		return nil, err
	}
	return t.handle(), nil
}

func (r *Repo) begin(ctx context.Context, fs fences, opts pgx.TxOptions) (t *transaction, err error) {
	g := &txGuard{isHere: r.isHere, idle: r.store.opts.IdleTimeout, readOnly: opts.AccessMode == pgx.ReadOnly}
	if fs.none() {
		t, err = r.beginPlain(ctx, opts)
	} else {
		if g.readOnly {
			opts.AccessMode = "" // see readOnlySQL
		}
		t, err = r.store.begin(ctx, fs, opts, func() []statement { return g.opening(fs) })
	}
	if err != nil {
		return nil, err
	}
	t.guard, g.exec = g, pgxExec(t.tx)
	t.settle = func(ctx context.Context, sent bool, err error) error {
		return settleAs("commit", g.initial.first())(ctx, sent, err)
	}
	return t, nil
}

func (r *Repo) beginPlain(ctx context.Context, opts pgx.TxOptions) (*transaction, error) {
	ss, err := r.store.session(ctx)
	if err != nil {
		return nil, err
	}
	tx, err := ss.BeginTx(ctx, opts)
	if err != nil {
		ss.release()
		return nil, err
	}
	return &transaction{session: ss, tx: tx, ownsSession: true}, nil
}

// start begins a transaction and calls send, whose results will end it. If send panics, in
// a tracer or a query rewriter, the transaction is rolled back.
func (r *Repo) start(ctx context.Context, fs fences, opts pgx.TxOptions, send func(t *transaction)) error {
	t, err := r.begin(ctx, fs, opts)
	if err != nil {
		return err
	}
	sent := false
	defer func() {
		if !sent {
			t.end(ctx, pgx.ErrTxClosed)
		}
	}()
	send(t)
	sent = true
	return nil
}

// queryInTx runs a query in a transaction that commits when the rows are closed.
func (r *Repo) queryInTx(ctx context.Context, fs fences, sql string, args []any) (result *rows) {
	err := r.start(ctx, fs, pgx.TxOptions{}, func(t *transaction) {
		inner, err := t.handle().Query(ctx, sql, args...)
		result = &rows{Rows: inner, err: err, end: func() error { return t.finish(ctx, inner.Err()) }}
		if err != nil {
			result.Close()
		}
	})
	if err != nil {
		return failedRows(err)
	}
	return result
}

// batchInTx runs b in a transaction that commits when the results are closed.
func (r *Repo) batchInTx(ctx context.Context, fs fences, b *pgx.Batch) (result pgx.BatchResults) {
	err := r.start(ctx, fs, pgx.TxOptions{}, func(t *transaction) {
		inner := t.handle().SendBatch(ctx, newBatch(nil, b.QueuedQueries))
		result = &results{ctx: ctx, block: t, inner: inner, queries: b.QueuedQueries}
	})
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return result
}

// beginBatch runs a batch whose first query is a BEGIN, and leaves the transaction open.
func (r *Repo) beginBatch(ctx context.Context, fs fences, b *pgx.Batch) (result pgx.BatchResults) {
	err := r.start(ctx, fs, pgx.TxOptions{BeginQuery: b.QueuedQueries[0].SQL}, func(t *transaction) {
		rest := &pgx.Batch{}
		rest.Queue("select 1") // stands in for the result of BEGIN
		rest.QueuedQueries = append(rest.QueuedQueries, b.QueuedQueries[1:]...)
		tx := t.handle()
		result = txResults{tx.SendBatch(ctx, rest), tx}
	})
	if err != nil {
		return pgx.FailedBatchResults(b, err)
	}
	return result
}

// txResults are the results of a batch that began tx.
type txResults struct {
	pgx.BatchResults
	tx pgx.Tx
}

// Tx implements pgx.BatchResults.
func (r txResults) Tx() pgx.Tx { return r.tx }
