package pgxtx

import (
	"context"
	"errors"
	"slices"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// results implements pgx.BatchResults for the caller's queries in a guarded batch.
//
// Unlike pgx, it tells the caller whether the batch committed. A failed callback or Scan does not
// roll the batch back, so those errors are kept apart from the server's.
type results struct {
	ctx        context.Context
	op         string
	fence      fencedstore.Fence // the fence to name in errors
	conn       *pgxconn.Conn     // set if the batch runs in autocommit
	explicitTx *transaction      // set in place of conn if the batch runs between BEGIN and COMMIT
	inner      pgx.BatchResults
	queries    []*pgx.QueuedQuery
	next       int // the query whose result comes next
	closed     bool
	err        error // the outcome, once closed
}

var errClosed = errors.New("postgres: the batch is closed")

// checkOpen returns nil while results can be read.
func (r *results) checkOpen() error {
	if !r.closed {
		return nil
	}
	if r.err != nil {
		return r.err
	}
	return errClosed
}

// Exec implements pgx.BatchResults.
func (r *results) Exec() (pgconn.CommandTag, error) {
	if err := r.checkOpen(); err != nil {
		return pgconn.CommandTag{}, err
	}
	r.next++
	tag, err := r.inner.Exec()
	return tag, pgerr.AsUnfencedError(err)
}

// Query implements pgx.BatchResults.
func (r *results) Query() (pgx.Rows, error) {
	rows := r.query()
	return rows, rows.err
}

// QueryRow implements pgx.BatchResults.
func (r *results) QueryRow() pgx.Row { return row{r.query()} }

func (r *results) query() *rows {
	if err := r.checkOpen(); err != nil {
		return failedRows(err)
	}
	r.next++
	inner, err := r.inner.Query()
	return &rows{Rows: inner, err: pgerr.AsUnfencedError(err)}
}

// Tx implements pgx.BatchResults: the batch began no transaction.
func (r *results) Tx() pgx.Tx { return nil }

// Close reads the remaining results, runs their callbacks, and returns the batch's outcome.
func (r *results) Close() error {
	if r.closed {
		return r.err
	}
	defer r.abandon()
	failure := r.runCallbacks()
	err := r.finish(r.inner.Close())
	if err == nil && failure != nil {
		err = pgerr.New.Callback(failure)
	}
	r.end(err)
	return r.err
}

// finish returns the outcome of a batch that ended with err.
func (r *results) finish(err error) error {
	if r.explicitTx != nil {
		return r.explicitTx.finish(r.ctx, err)
	}
	if err == nil {
		err = r.checkReplicated()
	}
	// Decide whether the batch may have committed despite err. A SQLSTATE normally proves a
	// rollback, but trust it only if the connection is still open. A pooler that loses its server
	// just after the commit also sends a SQLSTATE, and then disconnects.
	code, _ := pgerr.SQLState(err)
	sent := code == "" || r.conn.Sent()
	return r.wrapError(r.conn.DropIfReadOnly(r.ctx, err), sent)
}

// checkReplicated returns an error if a synchronous standby may lack the batch's commit. It ignores
// ErrLateCommit if the batch only reads, because there is nothing to replicate.
func (r *results) checkReplicated() error {
	err := r.conn.CheckReplicated(r.ctx)
	mayWrite := func(q *pgx.QueuedQuery) bool { return !sqlscan.WritesNothing(sqlscan.Classify(q.SQL)) }
	if errors.Is(err, pgerr.ErrLateCommit) && !slices.ContainsFunc(r.queries, mayWrite) {
		return nil
	}
	return err
}

// wrapError returns the public error for a batch that ran in autocommit.
func (r *results) wrapError(err error, sent bool) error {
	mayWrite := func(q *pgx.QueuedQuery) bool { return !sqlscan.Classify(q.SQL).Reads }
	if err == nil || pgerr.NotCommitted(err, sent) || slices.ContainsFunc(r.queries, mayWrite) {
		return pgerr.WrapStatement(r.ctx, r.op, r.fence, err, sent)
	}
	// The reply to a batch of SELECTs was lost. A SELECT can call a function that writes, so the
	// outcome is unknown. Most SELECTs only read, so bypass WrapStatement's metrics to avoid false
	// alarms.
	return &fencedstore.UnknownOutcomeError{Op: r.op, Fence: r.fence, Err: storekit.WithCause(r.ctx, err)}
}

// runCallbacks reads the remaining results until a callback fails.
func (r *results) runCallbacks() error {
	for r.next < len(r.queries) {
		this := r.next
		if fn := r.queries[this].Fn; fn != nil {
			if err := fn(r); err != nil {
				return err
			}
		}
		if r.next == this {
			if _, err := r.Exec(); err != nil {
				return err
			}
		}
	}
	return nil
}

// abandon releases the connection if the results are still open, and discards the batch's outcome.
// It is deferred in case a callback or tracer panics, or calls runtime.Goexit.
func (r *results) abandon() {
	if !r.closed {
		defer r.end(errClosed)
		_ = r.inner.Close()
	}
}

func (r *results) end(err error) {
	r.closed = true
	r.err = err
	if r.explicitTx != nil {
		r.explicitTx.end(r.ctx, err)
		return
	}
	r.conn.Release()
}
