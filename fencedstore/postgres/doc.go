// Package postgres makes a Postgres database refuse a lock holder that was paused for too long.
// First install its schema, which is in package migrations. The samples below import this package
// as fencedpg.
//
// Open the database, make a store, and give the store to the Locker:
//
//	db, err := fencedpg.OpenSQL("pgx", url, nil) // was sql.Open("pgx", url)
//	...
//	store, err := fencedpg.NewSQL(db, nil)
//	...
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
// If you use a pgx pool, make the store with [New] in place of NewSQL.
//
// With either kind of store, you must also guard your statements. The next three sections show
// three ways to do that. Choose one of them.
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
// With pgx, use a [Repo] in place of the pool. A Repo has the pool's query methods, and guards
// every call that has the lock's context. In this sample, InvoiceRepo is your own type, and the
// Repo replaces the pool in its db field:
//
//	repo := &InvoiceRepo{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})}
//
// AllowUnfenced lets calls outside a lock run unguarded, as they do with OpenSQL. By
// default, a Repo refuses those calls.
//
// [NewConnector] lists how these two wrappers differ from a driver that is not wrapped.
//
// # Lock for one transaction
//
// [github.com/fenced-go/fenced/fencedlock.DoTx] takes the locks, begins a transaction, calls your
// function, and commits. On pgx, it is the fastest way to run a transaction. In this sample, tx is
// a *sql.Tx. If the store comes from New, tx is a pgx.Tx.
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
// # Claim and guard
//
// A holder claims its fence once, before it reads anything. A Locker does this for you by calling
// [Store.Claim]. The claim raises the resource's mark, which is the newest fence that the database
// knows. If older holders have open transactions, the claim waits for those transactions or evicts
// them.
//
// The guard is the first statement of each transaction. It checks that the fence is the newest
// claim, and blocks newer claims until the transaction ends.
//
// Once Claim has returned nil, no transaction that is guarded by an older fence can read or commit.
// This is true at every isolation level, and even without the lock service. The only condition is
// that the server does not lose committed data: see [docs/guarantees.md].
//
// The guarantee does not cover statements without a guard. [Protect] and [ProtectBy] make a table
// refuse writes without a guard.
//
// The comment of [Store.InTx] has the rules for nested locks. The comment of [Store.InTxOptions]
// has the rules for isolation levels. These rules apply to all three ways of guarding.
//
// # Errors
//
//   - [fencedstore.ErrStale] and [fencedstore.ErrFenceReused] mean that another holder has claimed
//     the resource. The call changed nothing. Stop your work.
//   - [fencedstore.ErrNotClaimed] means that the database does not know the fence. The call changed
//     nothing.
//   - [fencedstore.ErrUnknownOutcome] means that the work may or may not have been committed.
//   - A [CallbackError] means that the work was committed, but an error followed. For example, the
//     function that you passed to InTx called tx.Commit itself, and then returned an error. Or a
//     result could not be read after the commit. Do not repeat the call.
//   - A query that writes, such as UPDATE … RETURNING, can be committed although Scan fails.
//
// [docs/errors.md] says which errors mean that nothing was committed, and what to do about each
// error. Call [Store.Check] at start-up to find a missing schema or grant.
//
// # Advanced use
//
// There are more ways to guard a write, which most programs do not need:
//
//   - [Store.Exec], [Store.SendBatch], [Guard] and [GuardSQL] take one fence as an argument. There
//     are also variants that take several fences.
//   - [RowTable] treats each row of a table as a resource, and keeps the mark in that row. This is
//     called row mode.
//
// Two helpers need no lock. [RunOnce] commits the work for a key only once, such as the bill for
// one night. A [Queue] gives each row of a table of jobs to one worker at a time.
//
// [docs/postgres.md] covers the set-up. [docs/postgres-operations.md] covers eviction, replication
// and connection poolers.
//
// [docs/errors.md]: https://github.com/fenced-go/fenced/blob/main/docs/errors.md
// [docs/guarantees.md]: https://github.com/fenced-go/fenced/blob/main/docs/guarantees.md
// [docs/postgres-operations.md]: https://github.com/fenced-go/fenced/blob/main/docs/postgres-operations.md
// [docs/postgres.md]: https://github.com/fenced-go/fenced/blob/main/docs/postgres.md
package postgres
