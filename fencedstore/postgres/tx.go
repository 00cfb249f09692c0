package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// InTx runs fn in a transaction guarded by f: f is the newest claim of its
// resource from before fn begins until the transaction has ended. It commits
// when fn returns nil, and returns nil only when the server has acknowledged
// that. It rolls back when fn returns an error, when it panics, and when ctx
// has ended. It uses one connection and as many round trips as an unguarded
// transaction: BEGIN and the guard travel together.
//
// If ctx carries f, its other fences guard the transaction too; see "Nested locks" in the package
// overview. This holds for every call that takes a fence, so inside a large set each call guards
// the whole set. [fencedstore.WithoutFences] leaves the other fences out.
//
// fn must send what belongs to the transaction through tx: anything else is not guarded.
//
// A lock that fn takes guards tx too, if it has this store among its Stores. Send the statements
// with that lock's context; "Locks inside a transaction" in the package overview has the rules. Any
// other fence in a statement's context is ignored.
//
// Savepoints (tx.Begin) are fine. If fn calls tx.Commit, InTx returns the result of that commit. If
// fn calls tx.Rollback, InTx returns fn's error or pgx.ErrTxClosed. COMMIT, ROLLBACK and similar
// statements as SQL text are refused with a [fencedstore.ErrInvalidArgument], and roll the
// transaction back. Sent through tx.Conn(), they are noticed only afterwards, as an
// ErrUnknownOutcome.
//
// If f is refused, fn is not called. The error is a *[fencedstore.StaleError] if f is
// stale, a *[fencedstore.FenceReusedError] if another holder claimed its ID, and a
// *[fencedstore.NotClaimedError] if f was never claimed here.
//
// An error of fn is returned as it is, except that:
//
//   - the refusal of a protected table is wrapped in an *[UnfencedError]
//   - the error of a read-only session is wrapped in an [ErrReadOnly]
//   - after the context has ended the session, the error also matches the context's error
//   - an error after a successful tx.Commit is wrapped in a *[CallbackError]
//
// If the answer to COMMIT is lost, the error is a [fencedstore.ErrUnknownOutcome]. Every error but
// that and a CallbackError means that nothing was committed. errors.As finds the server's error as
// a *pgconn.PgError.
//
// If a statement of fn is refused for a row's fence or another resource's, the error stays the
// server's, and is not an ErrStale. After SQLSTATE 40001, fn is not run again. A nil fn is a
// [fencedstore.ErrInvalidArgument].
func (s *Store) InTx(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return s.InTxOptions(ctx, f, pgx.TxOptions{}, fn)
}

// InTxOptions is [Store.InTx] with an isolation level and access mode. Every
// level is guarded. At repeatable read and serializable the guard locks the row
// of the fence, which a read-only transaction may not do (SQLSTATE 25006).
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func (s *Store) InTxOptions(ctx context.Context, f fencedstore.Fence, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	return s.runner.InTx(ctx, s.database.Given(ctx, f), opts, fn)
}

// SendBatch runs b under the guard of f: guard and batch are one transaction
// and one round trip. It commits all of b or nothing.
//
// Callbacks on the queued queries read the results, as in pgx. SendBatch returns nil only
// when the server has acknowledged the commit, whatever was read. A *[CallbackError]
// means that the batch was committed and a callback failed, an ErrUnknownOutcome that the
// answer did not arrive, and any other error that nothing happened. Refusals are those of
// [Store.InTx]; no callback runs then. If a callback panics, the panic continues after the
// connection is released, and the batch may have been committed.
//
// b must not begin or end a transaction, which would end the guard. Before anything is
// sent, these are refused with a [fencedstore.ErrInvalidArgument]:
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
// SendBatch cannot check a statement that the application has prepared under a name, or one that a
// query rewriter substitutes. b is copied and left unchanged.
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func (s *Store) SendBatch(ctx context.Context, f fencedstore.Fence, b *pgx.Batch) error {
	return s.runner.SendBatch(ctx, s.database.Given(ctx, f), b)
}

// Exec runs one statement under the guard of f: one transaction, one round
// trip. The tag is that of the statement; a statement that changes no row succeeds. Errors are
// those of [Store.SendBatch]. A text without arguments or of several statements, and option
// arguments of pgx other than named arguments, take three round trips.
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func (s *Store) Exec(ctx context.Context, f fencedstore.Fence, sql string, args ...any) (pgconn.CommandTag, error) {
	return s.runner.Exec(ctx, s.database.Given(ctx, f), sql, args...)
}
