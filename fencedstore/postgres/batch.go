package postgres

import (
	"cmp"
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/sqlscan"
)

// SendBatch runs b under the guard of f: guard and batch are one transaction
// and one round trip. It commits all of b or nothing.
//
// Callbacks on the queued queries read the results, as in pgx. SendBatch returns nil only
// when the server has acknowledged the commit, whatever was read. A *[CallbackError]
// means that the batch was committed and a callback failed, an ErrUnknownOutcome that the
// answer did not arrive, and any other error that nothing happened. Refusals are those of
// [Store.InTx]; no callback runs then. When a callback panics, the panic goes on, the
// connection is given back, and the batch may have been committed.
//
// b must not begin or end a transaction, which would end the guard. Before anything is
// sent, these are refused with an [fencedstore.ErrInvalidArgument]:
//
//   - statements that begin or end a transaction, in any case and after any comments
//   - CALL and DO, whose code may commit here: use [Store.InTx], where the server refuses
//     that (SQLSTATE 2D000)
//   - commands that need a transaction of their own, such as VACUUM, ANALYZE and CREATE
//     INDEX CONCURRENTLY
//   - COPY FROM STDIN and TO STDOUT, whose rows a batch cannot carry: use InTx, and
//     CopyFrom of its transaction
//   - texts without a statement, or that end inside a string, a quoted name or a comment
//
// Two things go unnoticed: names of statements that the application has prepared, and
// query rewriters that substitute another statement. b is copied and left unchanged.
func (s *Store) SendBatch(ctx context.Context, f fencedstore.Fence, b *pgx.Batch) error {
	return s.sendBatch(ctx, oneFence(f), b).Close()
}

// Exec runs one statement under the guard of f: one transaction, one round
// trip. The tag is that of the statement; no rows affected is a success. Errors
// are those of [Store.SendBatch]. A text of several statements, and option arguments of
// pgx other than query rewriters, take three round trips.
func (s *Store) Exec(ctx context.Context, f fencedstore.Fence, sql string, args ...any) (pgconn.CommandTag, error) {
	if err := begun(ctx, "exec", f); err != nil {
		return pgconn.CommandTag{}, err
	}
	text := sqlscan.Scan(sql)
	if err := cmp.Or(checkQueued(text), refuseMayCommit(text.Find(sqlscan.MayCommit))); err != nil {
		return pgconn.CommandTag{}, err
	}
	return s.exec(ctx, oneFence(f), text, sql, args)
}

// exec runs a text that checkAutocommit accepts.
func (s *Store) exec(ctx context.Context, fs fences, text sqlscan.Text, sql string, args []any) (pgconn.CommandTag, error) {
	if !fitsBatch(text, args) {
		return resultInTx(ctx, s, fs, func(tx pgx.Tx) (pgconn.CommandTag, error) { return tx.Exec(ctx, sql, args...) })
	}
	tag, err := s.execBatched(ctx, fs, sql, args)
	if errors.Is(err, ErrReadOnly) { // a guard passes where only the default is read-only
		return s.execBatched(ctx, fs, sql, args)
	}
	return tag, err
}

func (s *Store) execBatched(ctx context.Context, fs fences, sql string, args []any) (pgconn.CommandTag, error) {
	r := s.send(ctx, "exec", fs, []*pgx.QueuedQuery{{SQL: sql, Arguments: args}})
	defer r.abandon()
	tag, _ := r.Exec()
	if err := r.Close(); err != nil {
		return pgconn.CommandTag{}, err
	}
	return tag, nil
}

// errBegins is about a batch made with Batch.BeginTx.
var errBegins = errors.New("the batch begins a transaction of its own: use InTxOptions")

func (s *Store) sendBatch(ctx context.Context, fs fences, b *pgx.Batch) *results {
	if b == nil {
		b = &pgx.Batch{}
	}
	if beginsTx(b) {
		return &results{closed: true, err: failed(ctx, "batch", fs.first(), errBegins)}
	}
	mayCommit, err := checkBatch(b.QueuedQueries)
	if err := cmp.Or(fs.begun(ctx, "batch"), err, refuseMayCommit(mayCommit)); err != nil {
		return &results{closed: true, err: err}
	}
	return s.send(ctx, "batch", fs, b.QueuedQueries)
}

// beginsTx reports whether Batch.BeginTx was called, which pgx shows in no other way.
func beginsTx(b *pgx.Batch) bool { return pgx.FailedBatchResults(b, errBegins).Tx() != nil }

// send sends the guard and queries, both checked, together, and waits for the guard's
// verdict. If that is a refusal, the results are closed already.
func (s *Store) send(ctx context.Context, op string, fs fences, queries []*pgx.QueuedQuery) (sent *results) {
	ss, err := s.session(ctx)
	if err != nil {
		return &results{closed: true, err: failed(ctx, op, fs.first(), err)}
	}
	defer func() {
		if sent == nil { // code of the caller's panicked: a query rewriter, a tracer
			ss.release()
		}
	}()
	r := &results{ctx: ctx, op: op, fence: fs.first(), session: ss, queries: queries}
	guard := fs.guard(0) // no idle time inside a batch
	err = ss.retried(ctx, func() error {
		r.inner = ss.SendBatch(ctx, newBatch(guard, queries))
		for range guard {
			if _, err := r.inner.Exec(); err != nil {
				_ = r.inner.Close()
				return err
			}
		}
		return nil
	})
	if err != nil {
		if !behindGuard(err) {
			err = fs.refused(err)
		}
		r.end(outcome(ctx, op, fs.first(), err, ss.sent()))
	}
	return r
}

// behindGuard reports whether err comes from a statement of the caller's, not from the
// guard: pgx may have the server prepare a whole batch before any of it runs.
func behindGuard(err error) bool {
	early, ok := errors.AsType[pgx.ErrPreprocessingBatch](err)
	return ok && early.SQL() != guardSQL && early.SQL() != guardManySQL
}

// newBatch is a batch of guard and copies of queries, without callbacks:
// pgx writes to what it sends, and results runs the callbacks.
func newBatch(guard []statement, queries []*pgx.QueuedQuery) *pgx.Batch {
	b := &pgx.Batch{}
	queueAll(b, guard)
	for _, q := range queries {
		b.Queue(q.SQL, q.Arguments...)
	}
	return b
}
