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
// If ctx carries f, its other fences guard the transaction too, as those of outer locks do for a
// [Repo]. This holds for every call that is given a fence. [fencedstore.WithoutFences] leaves them out.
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
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func (s *Store) SendBatch(ctx context.Context, f fencedstore.Fence, b *pgx.Batch) error {
	return s.runner.SendBatch(ctx, s.database.Given(ctx, f), b)
}

// Exec runs one statement under the guard of f: one transaction, one round
// trip. The tag is that of the statement; no rows affected is a success. Errors
// are those of [Store.SendBatch]. A text of several statements, and option arguments of
// pgx other than query rewriters, take three round trips.
//
// Advanced use: most code needs only [Store.RepoWith] or [Store.InTx].
func (s *Store) Exec(ctx context.Context, f fencedstore.Fence, sql string, args ...any) (pgconn.CommandTag, error) {
	return s.runner.Exec(ctx, s.database.Given(ctx, f), sql, args...)
}
