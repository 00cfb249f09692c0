// Package postgres makes a Postgres database refuse a lock holder that was paused for too long. It
// needs the schema of package migrations. The samples import it as fencedpg.
//
// Open the database, make a store, and give the store to the Locker:
//
//	db, err := fencedpg.OpenSQL("pgx", url, nil) // was sql.Open("pgx", url)
//	...
//	store, err := fencedpg.NewSQL(db, nil)
//	...
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
// With a pgx pool, the store comes from [New]. Then guard your statements in one of three ways.
//
// # Keep your repository layer
//
// A handle from [OpenSQL] guards every call that has the lock's context, also through an ORM:
//
//	err = locker.Do(ctx, "account/7", nil, func(ctx context.Context, _ fencedstore.Fence) error {
//		_, err := db.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
//		return err
//	})
//
// With pgx, a [Repo] does the same in place of the pool:
//
//	repo := &InvoiceRepo{db: store.RepoWith(&fencedpg.RepoOptions{AllowUnfenced: true})}
//
// [NewConnector] lists how these wrappers differ from the bare driver.
//
// # Lock for one transaction
//
// [github.com/fenced-go/fenced/fencedlock.DoTx] takes the locks, begins and commits. It is the
// fastest way. With a store from New, tx is a pgx.Tx:
//
//	err = fencedlock.DoTx(ctx, locker, store, []string{"account/7"}, nil, func(ctx context.Context, tx *sql.Tx) error {
//		_, err := tx.ExecContext(ctx, "UPDATE account SET balance = balance - 10 WHERE id = 7")
//		return err
//	})
//
// # Pass the fence yourself
//
// On pgx, [Store.InTx] takes the fence as an argument, and guards one transaction:
//
//	return store.InTx(ctx, f, func(tx pgx.Tx) error {
//		_, err := tx.Exec(ctx, "UPDATE account SET balance = balance - $1 WHERE id = $2", amount, id)
//		return err
//	})
//
// # Claim and guard
//
// A holder claims its fence once, before it reads anything; a Locker calls [Store.Claim] for it.
// The claim raises the resource's mark, and waits for the transactions of older holders or evicts
// them. The guard is the first statement of each transaction. It checks that the fence is the
// newest claim, and blocks newer claims until the transaction ends.
//
// Once Claim has returned nil, no transaction guarded by an older fence reads or commits. This
// holds at every isolation level, with or without the lock service, as long as the server keeps its
// commits: see [docs/guarantees.md]. It does not cover statements without a guard. [Protect] and
// [ProtectBy] make a table refuse those.
//
// [Store.InTx] has the rules for nested locks, and [Store.InTxOptions] the rules for isolation
// levels. They apply to all three ways.
//
// # Errors
//
// A refused call changes nothing. After [fencedstore.ErrStale] or [fencedstore.ErrFenceReused],
// stop: another holder has claimed. [fencedstore.ErrNotClaimed] means that the database does not
// know the fence. After [fencedstore.ErrUnknownOutcome] the work may have been committed, and after
// a [CallbackError] it was. Every other error means that nothing was committed. See
// [docs/errors.md], and call [Store.Check] at start-up to find a missing schema or grant.
//
// # Advanced use
//
// Most programs need none of the other ways to guard a write: [Store.Exec], [Store.SendBatch],
// [Guard], [GuardSQL], their forms for several fences, and the row mode of [RowTable]. [RunOnce]
// and [Queue] need no lock. [docs/postgres.md] covers the server's set-up, eviction and poolers.
//
// [docs/errors.md]: https://github.com/fenced-go/fenced/blob/main/docs/errors.md
// [docs/guarantees.md]: https://github.com/fenced-go/fenced/blob/main/docs/guarantees.md
// [docs/postgres.md]: https://github.com/fenced-go/fenced/blob/main/docs/postgres.md
package postgres
