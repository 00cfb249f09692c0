// Package postgres guards work in a Postgres database with fences: the database itself
// refuses a lock holder that was paused for too long. It serves pgx and database/sql.
// Import it as fencedpg where the name collides. The SQL functions it calls are in package
// migrations.
//
// Which one do I need?
//
//   - An existing repository is guarded by the fences of its context: on pgx by a [Repo],
//     on database/sql or an ORM by [OpenSQL] and [NewSQL].
//   - With the fence as an argument: a transaction by [Store.InTx], a statement by
//     [Store.Exec], a batch by [Store.SendBatch], a transaction of your own by [Guard] or
//     [GuardSQL].
//   - A table that refuses all other writes: [Protect], or [ProtectBy] row by row.
//   - Every row is a resource of its own: [FenceRows] and [Store.Rows].
//   - Work that needs no lock: [RunOnce] for a known key, [Queue] for a table of jobs.
//
// # Two steps
//
// [Store.Claim] raises the resource's high-water mark in a transaction of its own. A
// holder claims once, before it reads anything. The claim waits until every transaction
// under an older guard has ended, so that what the holder reads next is final.
//
// The guard is the first statement of a transaction that reads or writes for
// the holder. It checks that the fence is the newest claim, and keeps it so
// until the transaction ends. It never raises the mark. For several resources in one
// transaction there are [Store.InTxMany], [Store.SendBatchMany], [GuardMany] and
// [GuardManySQL].
//
// A check that is not part of the writing transaction is no guard: a SELECT and
// then an UPDATE, in any isolation level, lets a stale write through.
//
// # Guarantees
//
// When Claim has returned nil, every transaction guarded by an older fence has
// ended and no other begins: none commits any more, and none reads. A refused
// call changes nothing. Two holders with the same fence ID are told apart. This
// holds at every isolation level and in every execution mode of pgx, whether or
// not the lock service can be reached. A hot standby, which may not have heard of
// the newest claim, refuses every guard (SQLSTATE 25006).
//
// # What it does not do
//
// Statements without a guard are not stopped, except on protected tables (below).
// A guard does not know which rows belong to the resource: that is for the caller to
// know. Do not keep a fence in an integer column: IDs made by package fencedlock need
// a bigint.
//
// A server that loses committed transactions loses claims, too: after the promotion of an
// asynchronous standby, or from an older backup. The holder then gets an
// [fencedstore.ErrNotClaimed]: it must make sure that it still holds the lock, claim
// again, and read everything again. With synchronous replication nothing is lost, as long
// as nobody cancels a commit that waits for the standby: the server reports such a commit
// as done, with a warning (SQLSTATE 01000). On connections prepared by [WatchReplication]
// it is an unknown outcome.
//
// A database that was restored from a backup has the marks of that time. Before
// programs use it again, run SELECT fencedstore.raise(): it sets all marks an hour
// ahead of the clock, so that every fence issued before is stale. If your fences
// count from 1 instead of coming from a clock, it fails and asks for a fence above
// all that were issued. The marks of rows in row mode (below) are raised by an UPDATE,
// which docs/recovery.md has.
//
// # Protected tables
//
// After [Protect] the database refuses every statement that would change a table, unless
// its transaction is under a valid guard, whoever sends it: psql, an ORM, the previous
// release of the program. That covers INSERT, UPDATE, DELETE, TRUNCATE, COPY, MERGE,
// foreign keys that cascade, and partitions addressed by name. [ProtectBy] does the same
// for tables whose rows belong to different resources. Both use triggers. With WarnOnly
// every statement passes, and the view fencedstore.warnings counts those that would have
// been refused; its table, fencedstore.warned, may be emptied at any time with DELETE.
//
// Guarded work needs nothing more: the guard shows its fence to the triggers, in
// a setting of the transaction. Other clients do the same in SQL, with a fence
// as [fencedstore.Fence.String] writes it, preferably as a bound parameter, for
// it holds a secret:
//
//	BEGIN;
//	SELECT fencedstore.enter($1);
//	UPDATE stock SET …;
//	COMMIT;
//
// Functions that run in the transaction can read that setting. Changing it by hand gains
// nothing: the triggers compare it with the newest fence, under the lock that a guard
// takes.
//
// A role can get past the triggers if it owns the table, has the TRIGGER privilege on it
// (which GRANT ALL includes), or may set session_replication_role. Where rows are checked
// one by one, every role can send statements that match no row. Until Protect is called
// again, TRUNCATE of a partition that was attached later also passes, and so does
// everything on a table that was made later and inherits from the protected one.
// docs/protected-tables.md lists all these gaps, and how to close each.
//
// BEFORE STATEMENT triggers whose names sort before a_fence run before the check.
// They must not have effects outside the database, which a refusal could not roll
// back.
//
// # Row mode
//
// Where every row is a resource of its own, the row can carry its mark, and no
// other table is needed: [FenceRows] adds the columns, [Store.Rows] writes. Other
// clients set the columns, and make the server compare:
//
//	UPDATE account SET balance = $3, fence_id = $1, fence_holder = sha256($2)
//	 WHERE id = 7 AND fencedstore.row_guard(fence_id, fence_holder, $1, sha256($2))
//
// row_guard raises ZF001 if a newer fence has written the row, and ZF002 if another
// holder has with the same ID. So a refusal ends a batch, and zero rows always mean that
// there is no such row. In an INSERT … ON CONFLICT DO UPDATE, row_guard goes into the
// WHERE. A DELETE would remove the mark as well: set fence_deleted instead, and let
// readers leave such rows out. They may be removed, with SET LOCAL fencedstore.purge =
// on, when none of their holders can be at work any more.
//
// Row mode is weaker than a guard in three ways. Only existing rows have marks: an older
// holder may insert a row that a newer one found missing. Reads are protected only after
// a claim of the row: a holder whose writes depend on what it reads must call
// [RowTable.Claim] first. And a client that writes to a row without setting these columns
// is not noticed: the triggers of FenceRows refuse only what would lower a mark, share it
// with another holder, or remove it. Where a resource is more than a row, use a guard.
//
// # Errors
//
// Refusals are those of package fencedstore, with the server's error behind them:
// *[fencedstore.StaleError] (SQLSTATE ZF001), *[fencedstore.FenceReusedError] (ZF002),
// *[fencedstore.NotClaimedError] (ZF003); a protected table returns an *[UnfencedError]
// (ZF004). All are found by [errors.As], like *pgconn.PgError. A claim that waits too
// long returns a *[BusyError]. Where the schema or a right on it is missing, claims and
// guards return an [ErrSchema] or an [ErrRights].
//
// The first three are about the call's own fence: [fencedstore.ErrStale] means that a
// newer holder has claimed its resource. Once the guard has passed, none can until the
// transaction ends. A statement that is refused after that was refused for another fence,
// of a row in row mode or of another resource: its error stays the server's, with its
// text and SQLSTATE, and is no reason to give up the lock.
//
// [fencedstore.ErrUnknownOutcome] means that a request was sent and its answer
// did not arrive, or the server went away. Every other error means that nothing
// was committed, except [CallbackError]. When a context has ended, the error
// matches [fencedstore.Cause] as well.
//
// # Forgetting
//
// The table of fences has a row for every resource that was ever claimed. [Store.Forget]
// removes old rows, and still keeps older holders out. Do not delete rows by hand: the
// claim of a slow, older holder would then be accepted.
//
// # Without a lock
//
// Work that fits one transaction needs no lock and no fence, only [RunOnce] or [Queue],
// where the number of the attempt is the row's own fence. docs/jobs.md of the module says
// when to use which.
//
// # Isolation levels
//
// At read committed the guard takes an advisory lock, shared, and then checks the fence
// in a statement of its own. At repeatable read and serializable it also locks the row of
// the fence, since the snapshot may be older than the lock: if a claim came in between,
// Postgres reports 40001. [Store.InTx], [Store.SendBatch], [Store.Exec] and [Store.Repo]
// then try again at once, twice at most, because none of the caller's statements has run
// yet. A 40001 from the caller's own statements, or from COMMIT, is returned: repeat the
// whole call.
//
// Claims run at read committed whatever default_transaction_isolation says. At a higher
// level a guard locks a row, so that its transaction cannot begin read-only; [Repo] and
// [NewConnector] make it so after the guard.
//
// # Paused holders
//
// A holder that is paused inside a transaction keeps its successor's claim waiting.
// After Options.EvictAfter, the claim of a lock holder ends that session. See
// [Store.CheckEviction] for the rights. A claim without a lease returns a [BusyError] instead,
// which names the server processes; [Store.Evict] ends them.
//
// As a backstop, [Store.InTx] sets idle_in_transaction_session_timeout, for that transaction
// only, to Options.IdleTimeout or to what the context has left if that is less. Transactions
// that run only statements of this package are bounded to 5 s. A server is not idle while it
// runs the holder's statement, sends rows that the holder does not read, or waits for the rest
// of a COPY or a large batch: on Postgres 17 and later, transaction_timeout bounds that too.
//
// A claim waits for the transactions that have the guard when it is queued, and
// for none that begins later: with 16 connections at work, for 16 transactions
// at most. A claim that will be refused does not queue.
//
// # Rights
//
// A role needs USAGE on the schema fencedstore and EXECUTE on some of its
// functions, nothing on its table. docs/postgres-setup.md lists the grants, and
// [Store.Check] says which are missing. The name of the schema is fixed.
//
// # Poolers
//
// Locks and settings last for one transaction, so that transaction pooling works, also
// for package migrations/migrate. Of pgx's execution modes, exec, simple_protocol and
// cache_describe work behind every pooler. cache_statement, the default, needs one that
// keeps the prepared statements of its clients apart: PgBouncer from 1.21 on with
// max_prepared_statements. With an older PgBouncer calls in this mode fail; none is half
// done, and none reports success. describe_exec works for all calls of this package, but
// not for the application's own statements outside transactions, which may run into
// another client's statement.
//
// Prefer exec to simple_protocol. Both work behind the same poolers, but simple_protocol
// writes the holder, a secret, into the text of statements, which the server shows in
// pg_stat_activity and logs when they fail.
//
// A batch takes one round trip. In another one before it, pgx describes the statements:
// new ones in the modes cache_statement and cache_describe, all of them each time in
// describe_exec.
//
// # Names
//
// A resource may be any bytes; Postgres text may not. The table holds valid
// UTF-8 as it is, except that a backslash is doubled, and writes a NUL or an
// invalid byte as \xNN. No two resources have the same text. The database's
// encoding must be UTF8 for names beyond ASCII.
//
// The locks are advisory locks with the class 1179538243 and a hash of the name.
// Two names with the same hash wait for each other but are otherwise independent.
// Do not use that class for advisory locks of your own: they would get in the way. A guard
// also takes a shared lock on a 64-bit hash, by which eviction tells such names apart.
//
// # Concurrency
//
// A [Store] on a pool is safe for concurrent use. Each call uses one connection
// from beginning to end and never waits for a second one while it holds the
// first: a pool of one works. For locks that are acquired inside transactions, see
// [Options].ClaimDB.
package postgres
