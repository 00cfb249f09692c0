package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

const (
	// rollbackWithin bounds a rollback, which runs after its context has ended.
	rollbackWithin = 5 * time.Second
	// maxAttempts bounds how often retried tries.
	maxAttempts = 3
)

// InTx runs fn in a transaction guarded by f: f is the newest claim of its
// resource from before fn begins until the transaction has ended. It commits
// when fn returns nil, and returns nil only when the server has acknowledged
// that. It rolls back when fn returns an error, when it panics, and when ctx
// has ended. It uses one connection and as many round trips as an unguarded
// transaction: BEGIN and the guard travel together.
//
// Only f guards it, whatever ctx carries: for all fences of ctx, use [Repo.Begin].
//
// fn must send what belongs to the transaction through tx: anything else is not guarded.
// Savepoints (tx.Begin) are fine. fn may end the transaction with tx.Commit, whose result
// InTx then returns, or with tx.Rollback, after which it returns fn's error or
// pgx.ErrTxClosed. COMMIT, ROLLBACK and their like as SQL text are refused with an
// [fencedstore.ErrInvalidArgument], and roll the transaction back. Sent through tx.Conn(),
// they are noticed only afterwards, as an ErrUnknownOutcome.
//
// If f is refused, fn is not called. The error is a *[fencedstore.StaleError] if f is
// stale, a *[fencedstore.FenceReusedError] if another holder claimed its ID, and a
// *[fencedstore.NotClaimedError] if f was never claimed here.
//
// An error of fn is returned as it is; that of a protected table is wrapped in an
// *[UnfencedError], and that of a read-only session in an [ErrReadOnly].
// If a statement of fn is refused for a row's fence or another
// resource's, the error stays the server's and is no ErrStale. If the answer to COMMIT
// does not arrive, the error is an ErrUnknownOutcome. An error of fn after a successful
// tx.Commit is wrapped in a *[CallbackError]. Every other error means that
// nothing was committed. [errors.As] finds the server's error as a *pgconn.PgError. After
// a 40001 fn is not run again: the error is returned. A nil fn is an
// [fencedstore.ErrInvalidArgument].
func (s *Store) InTx(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return s.InTxOptions(ctx, f, pgx.TxOptions{}, fn)
}

// InTxOptions is [Store.InTx] with an isolation level and access mode. Every
// level is guarded. At repeatable read and serializable the guard locks the row
// of the fence, which a read-only transaction may not do (SQLSTATE 25006).
func (s *Store) InTxOptions(ctx context.Context, f fencedstore.Fence, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	return s.inTx(ctx, oneFence(f), opts, fn)
}

func (s *Store) inTx(ctx context.Context, fs fences, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	if err := fs.begun(ctx, "begin"); err != nil {
		return err
	}
	if fn == nil {
		return invalid("fn", "is nil")
	}
	t, err := s.begin(ctx, fs, opts, func() []statement { return fs.guard(remainder(ctx, s.opts.IdleTimeout)) })
	if err != nil {
		return err
	}
	return t.run(ctx, fn)
}

// resultInTx returns the result of one call in a guarded transaction of its own.
func resultInTx[T any](ctx context.Context, s *Store, fs fences, call func(tx pgx.Tx) (T, error)) (T, error) {
	var result, zero T
	err := s.inTx(ctx, fs, pgx.TxOptions{}, func(tx pgx.Tx) (err error) {
		result, err = call(tx)
		return err
	})
	if err != nil {
		return zero, withCause(ctx, err)
	}
	return result, nil
}

// tryCommit commits unless ctx has ended. sent says that an error may
// hide a commit.
func (ss *session) tryCommit(ctx context.Context, tx pgx.Tx) (sent bool, err error) {
	if ctx.Err() != nil {
		return false, ctx.Err()
	}
	if err := tx.Commit(ctx); err != nil {
		return true, err
	}
	return true, replicated(ss.conn)
}

// begin takes a connection, which the transaction gives back, and sends BEGIN together with
// the guard of fs.
func (s *Store) begin(ctx context.Context, fs fences, opts pgx.TxOptions, guard func() []statement) (t *transaction, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return nil, failed(ctx, "begin", fs.first(), err)
	}
	defer func() { // also when a tracer panics
		if t == nil {
			ss.release()
		}
	}()
	var tx pgx.Tx
	err = ss.retried(ctx, func() error {
		b := &pgx.Batch{}
		b.BeginTx(opts)
		queueAll(b, guard())
		tx, err = ss.begin(ctx, b)
		return err
	})
	if err != nil {
		return nil, failed(ctx, "begin", fs.first(), fs.refused(err))
	}
	return &transaction{session: ss, tx: tx, settle: settleAs("commit", fs.first()), ownsSession: true}, nil
}

// retried repeats try, with a new snapshot, while the server reports 40001: another
// transaction came between the snapshot and the lock, and nothing has taken effect yet.
func retried(try func() error) error {
	for attempt := 1; ; attempt++ {
		if err := try(); !hasCode(err, codeSerialization) || attempt == maxAttempts {
			return err
		}
	}
}

// rollback ends a transaction even if ctx has ended, so that its connection can be used
// again and tx cannot. It is needed even after the server has ended the transaction: tx
// may own a connection, which only Rollback gives back.
func rollback(ctx context.Context, tx pgx.Tx) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackWithin)
	defer cancel()
	_ = tx.Rollback(ctx) // pgx closes the connection when it fails
}
