// Package mysql fences writes to MySQL and MariaDB. It wraps github.com/go-sql-driver/mysql, so
// a repository on database/sql, sqlx or GORM stays as it is:
//
//	db, err := mysql.OpenSQL("mysql", dsn, nil) // was sql.Open("mysql", dsn)
//	store, err := mysql.NewSQL(db, nil)
//	locker, err := fencedlock.New(rdb, &fencedlock.Options{Stores: []fencedstore.Claimer{store}})
//
//	err = locker.Do(ctx, "invoices", nil, func(ctx context.Context, _ fencedstore.Fence) error {
//		_, err := db.ExecContext(ctx, "UPDATE invoice SET paid = true WHERE id = ?", id)
//		return err // a fencedstore.ErrStale once a successor has the lock
//	})
//
// Package migrations/mysql has the two tables that it needs. [Protect] makes the server refuse writes
// that lack the lock's context. [docs/mysql.md] is the manual.
//
// # How it works
//
// A claim raises the resource's row in fenced_marks. A guard reads that row with a shared lock,
// first in each transaction, so a newer claim waits until the transaction has ended. The guard
// also takes a named lock, by which a successor finds the connection of a paused holder.
//
// # Only wrapped handles are fenced
//
// After a deadlock or an implicit commit, the server has ended the transaction while sql.Tx
// carries on in autocommit. The wrapper notices that and refuses the later statements. A guard
// in a bare transaction could not, so this package has none.
//
// # Differences from the bare driver
//
// For a holder that has not been overtaken, a wrapped handle gives the same rows, results and
// errors as a bare one. Under a fence there are these exceptions:
//
//   - Statements that could end the guard are an ErrInvalidArgument; [docs/mysql.md] lists them. So
//     is a statement with a typing error in its first word, which never reaches the server.
//   - After the server has rolled a transaction back, its later statements are an [ErrRolledBack].
//   - A statement outside a transaction runs in one. Several statements in one text succeed or fail
//     together, a cancelled statement is not committed, and at serializable a SELECT locks its
//     rows.
//   - The rows of such a statement are buffered, and handed out after the commit. An error among
//     them may come from Query. A write that returns more than 256 MiB is an ErrInvalidArgument. A
//     read of more than 16 MiB is streamed, and fails if its last few MiB take the loop longer than
//     the session may be idle.
//   - ROW_COUNT(), FOUND_ROWS() and SHOW WARNINGS see the previous statement only inside a
//     transaction, and not after an error.
//   - A lost reply to a commit is an ErrUnknownOutcome, and is never retried. A statement outside a
//     transaction waits for that reply until 250 ms after its context has ended. Tx.Commit ignores
//     the context, as the driver's does: set readTimeout to bound it.
//   - An error of BeginTx is wrapped. So is an error after the context has ended, which also
//     matches the context's cause.
//   - A read-only server is taken for a former primary, and the pool reconnects. If the new
//     connection is read-only too, the error is an [ErrReadOnly].
//
// # Sessions
//
//   - If a call without a fence leaves table locks or an open transaction, as CALL or BEGIN as SQL
//     text can, a guarded call that gets this connection is an ErrInvalidArgument, because a new
//     transaction would end them. Claims take another connection.
//   - If such a call fails and its connection returns to the pool, the wrapper closes the
//     connection before a claim or a guarded call would get it. That rolls the transaction back.
//   - If the wrapper refuses a call on a sql.Conn or sql.Tx that has run a statement, it closes the
//     connection when the caller gives it back, because the call may have been a deferred clean-up.
//     It does the same when the context of such a guarded sql.Tx ends.
//
// # Nested locks
//
// A context carries the fences of all enclosing locks (see [fencedstore.Tenures]), and a call is an
// ErrStale if the database has a newer claim for any of them. The rules are those of package
// postgres, with one exception: if an outer lock has never claimed here, a first claim of its
// resource does not wait for open transactions.
//
// A lock that is taken inside a transaction guards the transaction from the first statement with
// the lock's context. The transaction's next plain SELECT, or else its Commit, checks the outer
// locks of that context whose Stores lack this store. Until then, protected tables do not count
// those locks.
//
// At repeatable read, which is the default, a transaction that has read before it took the lock
// cannot see what the last holder wrote. Its next plain SELECT, or else its Commit, is an
// ErrInvalidArgument. Use sql.LevelReadCommitted for such transactions.
//
// [docs/mysql.md]: https://github.com/fenced-go/fenced/blob/main/docs/mysql.md
package mysql
