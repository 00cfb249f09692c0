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
// # Advanced use
//
// Most programs need none of the other ways to guard a write: [Store.Exec], [Store.SendBatch],
// [Guard], [GuardSQL] and their forms for several fences (docs/postgres.md), or [Protect],
// [ProtectBy] and the row mode of [Store.Rows] (docs/postgres.md). [RunOnce] and [Queue]
// need no lock (docs/postgres.md). docs/postgres.md covers grants, eviction and poolers.
//
// # Names
//
// A resource name may be any bytes. docs/guarantees.md says how Postgres stores and locks it.
package postgres
