// Package postgres makes a Postgres database refuse a lock holder that was paused for too
// long. It needs the schema of package migrations. The samples import it as fencedpg.
//
// With database/sql or an ORM, open the database with [OpenSQL], and give the Locker a store
// from [NewSQL]. Every call with the lock's context is then guarded:
//
//	db, err := fencedpg.OpenSQL("pgx", url, nil) // was sql.Open("pgx", url)
//	...
//	store, err := fencedpg.NewSQL(db, nil)
//	...
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//	...
//	err = locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
//		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
//		return err
//	})
//
// With pgx, the store comes from [New], and [Store.RepoWith] replaces the pool in a repository:
//
//	store, err := fencedpg.New(pool, nil)
//	...
//	repo := &InvoiceRepo{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})}
//
// [Store.InTx] takes the fence as an argument, and guards one transaction:
//
//	return store.InTx(ctx, f, func(tx pgx.Tx) error {
//		_, err := tx.Exec(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", amount, id)
//		return err
//	})
//
// # Claim and guard
//
// A holder claims its fence once, before it reads anything; a Locker calls [Store.Claim] for
// it. The claim raises the resource's mark, and waits for the transactions of older holders or
// evicts them. The guard is the first statement of each transaction. It checks that the fence is
// the newest claim, and blocks newer claims until the transaction ends.
//
// Once Claim has returned nil, no transaction guarded by an older fence reads or commits. This
// holds at every isolation level, with or without the lock service, as long as the server keeps
// its commits. It does not cover statements without a guard. See docs/guarantees.md.
//
// # Errors
//
// A refused call changes nothing. After [fencedstore.ErrStale] or [fencedstore.ErrFenceReused],
// stop: another holder has claimed. [fencedstore.ErrNotClaimed] means that the database does not
// know the fence. After [fencedstore.ErrUnknownOutcome] the work may have been committed, and
// after a [CallbackError] it was. Every other error means that nothing was committed. See
// docs/errors.md, and call [Store.Check] at start-up to find a missing schema or grant.
//
// # Differences from the bare driver
//
// The wrappers are a handle from [OpenSQL] or [NewConnector], and a [Repo]. For a holder that has
// not been overtaken, they return the same rows, results and errors as the driver. Under a fence
// there are these exceptions, and NewConnector and Repo each list a few more of their own.
//
// Statements:
//
//   - COMMIT, ROLLBACK and PREPARE TRANSACTION as SQL text are an ErrInvalidArgument, and the
//     transaction is rolled back.
//   - Outside a transaction, BEGIN and savepoints as SQL text, VACUUM, DISCARD ALL and CREATE INDEX
//     CONCURRENTLY are an ErrInvalidArgument. If the wrapper passes calls without a fence,
//     [fencedstore.WithoutFences] runs them unguarded.
//   - Any other statement outside a transaction runs in a transaction of its own. So a procedure
//     that commits gets SQLSTATE 2D000, LOCK is accepted, and a result that the driver cannot read
//     rolls the statement back. An error among the rows may come from Query instead of Rows.Err.
//   - After SET ROLE for the session, or before a lock that is taken inside the transaction, the
//     new role needs the grants for guards.
//   - A transaction that is idle for long may be ended: see [Options].IdleTimeout.
//
// Errors:
//
//   - A lost reply to a commit is an ErrUnknownOutcome, and is never retried. That includes a
//     SELECT, which can call a function that writes, but metrics and alerts leave a SELECT out.
//   - Any other error after the context has ended is wrapped, and also matches the context's cause.
//   - Commit of a failed transaction, or on a lost connection, always returns an error, which may
//     not be the driver's. pgdriver also closes the connection.
//   - A read-only session is taken for a former primary, and is replaced. A claim, a lone statement
//     or the start of a transaction is then repeated, but a callback never is. If new sessions are
//     read-only too, the error is an [ErrReadOnly].
//   - Only the wrapper's own guard causes an ErrStale. If the caller's SQL fails with ZF001 to
//     ZF003, as fencedstore.row_guard can, the error is about another fence and stays the driver's.
//
// # Isolation levels
//
// Claims run at read committed, whatever default_transaction_isolation says. At repeatable read and
// serializable, the snapshot may be older than the guard's advisory lock, so the guard also locks
// the row of the mark. That has these effects:
//
//   - If a claim came in between, the guard fails with SQLSTATE 40001. The wrappers and the methods
//     of a [Store] then begin again, twice at most. A 40001 from the caller's statements or from
//     COMMIT is returned.
//   - The transaction cannot begin read-only. The wrappers make it read-only after the guard.
//   - The guard takes the snapshot when the transaction begins, and DEFERRABLE does not wait.
//   - For a SET TRANSACTION or LOCK TABLE before the first query, the wrappers and [Store.InTx]
//     begin anew. They repeat the earlier settings, savepoints and table locks, and guard
//     afterwards. So the snapshot follows the table lock, except after a savepoint in a read-only
//     transaction. A holder cannot be evicted while it waits for that table lock.
//
// # Nested locks
//
// A context carries the fences of all enclosing locks (see [fencedstore.Tenures]). A call is an
// ErrStale if the database has a newer claim for any of them. What happens to a fence that the
// database does not know depends on whether the fence is required:
//
//   - A fence is required if its lock's Stores has the store that was made from this handle. If no
//     lock has that store, the fences of the innermost lock or set are required. An unknown
//     required fence is an ErrNotClaimed.
//   - All other fences are optional, and cost one more statement. An unknown optional fence is
//     skipped, also if the database has lost or forgotten its mark.
//
// # Locks inside a transaction
//
// If a statement's context has a fence that its transaction lacks, that fence guards the
// transaction from that statement until it ends, even if the lock is released sooner. [Store.InTx]
// takes only the fences of locks that were acquired inside the transaction, and that have its store.
//
//   - Inside a savepoint, the guard is repeated after a rollback to an earlier savepoint, and at
//     the commit. Send ROLLBACK TO by itself, or it is an [ErrSavepoint].
//   - If the same resource is locked again before the transaction ends, the transaction blocks that
//     claim, which fails with an ErrInvalidArgument after Options.EvictAfter. Hold all locks with
//     DoMany instead.
//   - At repeatable read and serializable, a lock that is taken after the snapshot is an
//     ErrInvalidArgument, because the transaction cannot see what the last holder wrote.
//
// # Advanced use
//
// Most programs need none of the other ways to guard a write: [Store.Exec], [Store.SendBatch],
// [Guard], [GuardSQL], their forms for several fences, and the row mode of [RowTable]. [Protect]
// and [ProtectBy] make a table refuse unguarded writes. [RunOnce] and [Queue] need no lock.
// docs/postgres.md covers the server's set-up, eviction and poolers.
//
// # Names
//
// A resource name may be any bytes, and the schema stores it as text. Valid UTF-8 stays as it is,
// except that a backslash is doubled. A NUL or an invalid byte becomes \xNN. No two names have the
// same text. Names beyond ASCII need the database encoding UTF8.
//
// Claims and guards take advisory locks with the class 1179538243 and a 32-bit hash of the name. Do
// not use that class for other locks. If two names have the same hash, a claim of one also waits
// for the open transactions of the other, but never evicts them.
//
// A guard tells such names apart by a longer hash, which triggers and sets of more than 32 fences
// do not record. A paused transaction of those kinds cannot be evicted while another name with the
// same hash has a mark. Set IdleTimeout to bound that wait.
package postgres
