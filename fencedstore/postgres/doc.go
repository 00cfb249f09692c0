// Package postgres makes a Postgres database refuse a lock holder that was paused for too long.
// Install the schema of package migrations. Then open the database, make a store, and give the store
// to the Locker:
//
//	db, err := postgres.OpenSQL("pgx", url, nil) // was sql.Open("pgx", url)
//	...
//	store, err := postgres.NewSQL(db, nil)
//	...
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
// With a pgx pool, make the store with [New]. Call [Store.Check] at start-up to find a missing
// schema or grant. Then guard your statements in one of the next three ways.
//
// # Keep your repository layer
//
// A *sql.DB from [OpenSQL] guards every call that has the lock's context, including the calls of an
// ORM:
//
//	err = locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
//		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
//		return err
//	})
//
// With pgx, give your own repository type a [Repo] in place of the pool. AllowUnfenced lets calls
// outside a lock run unguarded, as they do with OpenSQL:
//
//	repo := &InvoiceRepo{db: store.RepoWith(&postgres.RepoOptions{AllowUnfenced: true})}
//
// # Lock for one transaction
//
// [github.com/fenced-go/fenced/fencedlock.DoTx] locks, begins a transaction, calls your function,
// and commits. On pgx, it is the fastest way to run a transaction. If the store comes from New, tx
// is a pgx.Tx.
//
//	err = fencedlock.DoTx(ctx, locker, store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
//		_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
//		return err
//	})
//
// # Pass the fence yourself
//
// With pgx, [Store.InTx] takes the fence as an argument, and guards one transaction:
//
//	return store.InTx(ctx, f, func(tx pgx.Tx) error {
//		_, err := tx.Exec(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", amount, id)
//		return err
//	})
//
// To guard a transaction that you have begun on a handle that is not wrapped, use [Guard] or
// [GuardSQL].
//
// # Claim and guard
//
// Before a holder reads anything, its Locker calls [Store.Claim]. The claim raises the resource's
// mark, which is the newest fence that the database knows. The guard is the first statement of each
// transaction. It checks that the fence is the newest claim, and blocks newer claims until the
// transaction ends.
//
// Once Claim has returned nil, no transaction that is guarded by an older fence can read or commit.
// This is true at every isolation level, and even without the lock service, provided that the
// server does not lose committed data: see [docs/guarantees.md].
//
// The guarantee does not cover statements without a guard. [Protect] and [ProtectBy] make a table
// refuse such writes.
//
// The rules for nested locks at [Store.InTx], and for isolation levels at [Store.InTxOptions],
// apply to all three ways of guarding.
//
// # Errors
//
//   - [fencedstore.ErrStale] and [fencedstore.ErrFenceReused] mean that another holder has claimed
//     the resource. The call changed nothing. Stop your work.
//   - [fencedstore.ErrNotClaimed] means that the database does not know the fence. The call changed
//     nothing.
//   - [fencedstore.ErrUnknownOutcome] means that the work may or may not have been committed.
//   - A [CallbackError] means that the work was committed, but an error followed. Do not repeat the
//     call.
//   - A query that writes, such as UPDATE … RETURNING, can be committed although Scan fails.
//
// [docs/errors.md] says what to do about each error.
//
// # Advanced use
//
// Most programs do not need these:
//
//   - [Store.Exec], [Store.SendBatch] and the calls with Many in their names take fences as
//     arguments.
//   - [RowTable] treats each row of a table as a resource, and keeps the mark in that row.
//   - [RunOnce] and [Queue] run jobs without a lock.
//
// [docs/postgres.md] covers the set-up. [docs/postgres-operations.md] covers eviction, replication
// and connection poolers.
//
// [docs/errors.md]: https://github.com/fenced-go/fenced/blob/main/docs/errors.md
// [docs/guarantees.md]: https://github.com/fenced-go/fenced/blob/main/docs/guarantees.md
// [docs/postgres-operations.md]: https://github.com/fenced-go/fenced/blob/main/docs/postgres-operations.md
// [docs/postgres.md]: https://github.com/fenced-go/fenced/blob/main/docs/postgres.md
package postgres
