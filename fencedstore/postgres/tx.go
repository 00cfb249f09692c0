package postgres

import (
	"context"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// InTx runs fn in a transaction guarded by f, so no newer holder can claim the resource until the
// transaction has ended. It commits when fn returns nil, and returns nil only when the server has
// acknowledged the commit. It rolls back when fn returns an error, when it panics, and when ctx has
// ended. It uses one connection, and the guard adds no round trip. Only what fn sends through tx is
// guarded.
//
// Every lock in ctx guards the transaction too, but f replaces another fence of its own resource.
// This holds for every call that takes a fence, so under DoMany each call checks the fences of all
// its resources. [fencedstore.WithoutFences] leaves the other fences out.
//
// Savepoints (tx.Begin) are fine. If fn calls tx.Commit, InTx returns the result of that commit. If
// fn calls tx.Rollback, InTx returns fn's error or pgx.ErrTxClosed. COMMIT, ROLLBACK and similar
// statements as SQL text are refused with a [fencedstore.ErrInvalidArgument], and roll the
// transaction back. Sent through tx.Conn(), they are noticed only afterwards, as an
// ErrUnknownOutcome.
//
// # Errors
//
// If f is refused, fn is not called. The error is a *[fencedstore.StaleError] if f is stale, a
// *[fencedstore.FenceReusedError] if another holder claimed its ID, and a
// *[fencedstore.NotClaimedError] if f was never claimed here.
//
// An error of fn is returned as it is, except that:
//
//   - the refusal of a protected table is wrapped in an *[UnfencedError]
//   - the error of a read-only session is wrapped in an [ErrReadOnly]
//   - if ctx has ended and the connection is closed, the error also matches the context's error
//   - an error after a successful tx.Commit is wrapped in a *[CallbackError]
//
// If the answer to COMMIT is lost, or is missing a second after ctx has ended, the error is a
// [fencedstore.ErrUnknownOutcome]. Apart from an unknown outcome and a CallbackError, every error
// means that nothing was committed. errors.As finds the server's error as a *pgconn.PgError.
//
// If fn's own SQL checks another fence, as with fencedstore.row_guard, a refusal (SQLSTATE ZF001 to
// ZF003) is the server's error and not an ErrStale. InTx does not retry fn after a serialization
// failure (40001). A nil fn is a [fencedstore.ErrInvalidArgument].
//
// # Nested locks
//
// A context carries the fences of all enclosing locks (see [fencedstore.Tenures]). A call returns
// ErrStale if the database has a newer claim for any of them. If the database has no claim for a
// fence, the result depends on the lock:
//
//   - If the lock's Stores include a store on the call's pool or *sql.DB, the call returns
//     ErrNotClaimed. The Do of a leader.Fencer counts as a lock.
//   - A [Repo] and a handle from [OpenSQL] also return ErrNotClaimed for the innermost lock or set,
//     with two exceptions. Inside a Locker's lock that lists such a store, any lock may lack its
//     claim. Inside a leader.Fencer that lists one, a lock that is unrelated to Postgres may.
//     Neither exception applies to a fence without a lease, such as a leader's or a request's.
//   - For any other lock, the fence is skipped, even if the database has lost or forgotten its
//     claim. Checking such locks costs one more statement.
//
// A lock is unrelated to Postgres if it has no stores, or only stores from the packages filestore,
// memstore, mysql, redisstore and s3compat, and this process has not passed its fence to
// [Store.Claim]. Any other type of store may lead to this database.
//
// # Locks inside a transaction
//
// A lock that is taken inside a transaction guards it from the first statement that has the lock's
// context, if one of the lock's Stores claims in this database. So does any other fence in a
// statement's context. If the fence is refused, the transaction is rolled back. The guard lasts
// until the transaction ends, even if the lock is released sooner.
//
//   - The lock's next holder waits for the transaction, and may evict it. So commit soon after the
//     release.
//   - Each guard stays in the server's lock table. With default settings, a batch that locks one
//     account after another gets an [ErrLockTableFull] after a few thousand accounts. Commit in
//     smaller batches, even with a larger table, because the server copies the list of fences for
//     each guard.
//   - If this process locks the same resource again, the open transaction blocks that claim, which
//     can fail with an ErrInvalidArgument after Options.EvictAfter. Hold all locks with DoMany
//     instead.
//   - At repeatable read and serializable, the guard fails with ErrInvalidArgument if the lock was
//     taken after the snapshot, because the transaction cannot see what the last holder wrote.
//   - At those levels, a lock of another database works, but may need a second connection.
//
// If an inner lock protects no data of the transaction, give it empty, non-nil
// AcquireOptions.Stores, or give the statements a context from [fencedstore.WithoutFences]. None of
// these rules then applies, and the fences that InTx began with still guard the transaction.
func (s *Store) InTx(ctx context.Context, f fencedstore.Fence, fn func(tx pgx.Tx) error) error {
	return s.InTxOptions(ctx, f, pgx.TxOptions{}, fn)
}

// InTxOptions is [Store.InTx] with an isolation level and access mode. Every level is guarded.
// Claims always run at read committed.
//
// At repeatable read and serializable, the guard also locks the row that stores the resource's
// mark. That has these effects:
//
//   - If a claim came between the snapshot and that lock, the guard fails with SQLSTATE 40001. The
//     methods of a [Store] and the wrappers, which are [Repo] and [OpenSQL], then begin again,
//     twice at most. A 40001 from the caller's statements or from COMMIT is returned.
//   - A read-only transaction of InTxOptions fails with SQLSTATE 25006. It works with the wrappers
//     and DoTx.
//   - The guard takes the snapshot when the transaction begins, and DEFERRABLE does not wait.
//   - SET TRANSACTION and LOCK TABLE still work before your first query: the wrappers and InTx
//     restart the transaction, and run the guard after them.
func (s *Store) InTxOptions(ctx context.Context, f fencedstore.Fence, opts pgx.TxOptions, fn func(tx pgx.Tx) error) error {
	return s.runner.InTx(ctx, s.database.Given(ctx, f), opts, fn)
}

// SendBatch runs b under the guard of f: guard and batch are one transaction
// and one round trip. It commits all of b or nothing.
//
// Callbacks on the queued queries read the results, as in pgx. Results can arrive before the
// commit, so rely only on the returned error:
//
//   - nil: the server has acknowledged the commit.
//   - *[CallbackError]: the batch was committed, but a callback failed.
//   - ErrUnknownOutcome: the server's reply was lost, or is missing a second after ctx has ended.
//   - Any other error: nothing was committed.
//
// If a batch that writes still runs 100 ms after ctx has ended, the server is asked to cancel it,
// and its connection is closed afterwards.
//
// If f is refused, no callback runs, and the errors are those of [Store.InTx]. If a callback
// panics, the panic continues after the connection is released, and the batch may have been
// committed.
//
// b must not begin or end a transaction, which would end the guard. Before anything is
// sent, these are refused with a [fencedstore.ErrInvalidArgument]:
//
//   - statements that begin or end a transaction
//   - CALL and DO, whose code may commit here: use [Store.InTx], where the server refuses
//     that (SQLSTATE 2D000)
//   - commands that need a transaction of their own, such as VACUUM, ANALYZE and CREATE
//     INDEX CONCURRENTLY
//   - COPY FROM STDIN and TO STDOUT, whose rows a batch cannot carry: use InTx, and
//     CopyFrom of its transaction
//   - SQL strings without a statement, or that end inside a string, a quoted name or a comment
//
// SendBatch cannot check a statement that the application has prepared under a name, or one that a
// query rewriter substitutes. If such a statement commits, it ends the guard. b is copied and left
// unchanged.
func (s *Store) SendBatch(ctx context.Context, f fencedstore.Fence, b *pgx.Batch) error {
	return s.runner.SendBatch(ctx, s.database.Given(ctx, f), b)
}

// Exec runs one statement under the guard of f, in one transaction, and returns its command tag.
// Changing no rows is not an error. Errors are those of [Store.SendBatch], and round trips those of
// a [Repo].
func (s *Store) Exec(ctx context.Context, f fencedstore.Fence, sql string, args ...any) (pgconn.CommandTag, error) {
	return s.runner.Exec(ctx, s.database.Given(ctx, f), sql, args...)
}
