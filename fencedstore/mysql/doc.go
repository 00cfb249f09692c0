// Package mysql fences writes to MySQL and MariaDB. It wraps github.com/go-sql-driver/mysql, so
// your code for database/sql, sqlx or GORM stays as it is:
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
// This package needs two tables, which package migrations/mysql creates. [Protect] makes the server
// refuse writes that lack the lock's context. [docs/mysql.md] is the manual.
//
// # How it works
//
// Each resource has its mark in one row of the table fenced_marks. A claim updates that row. At the
// start of each transaction, the guard reads the row with a shared lock. So a newer claim waits
// until the transaction has ended. The guard also takes a named lock (GET_LOCK). A successor uses
// the named lock to find the connection of a paused holder.
//
// # Only wrapped handles are fenced
//
// A wrapped handle is a *sql.DB from [OpenSQL] or [NewConnector]. A bare handle is a *sql.DB that
// uses the driver directly.
//
// After a deadlock or an implicit commit, the server has ended the transaction, and the guard has
// ended with it. But sql.Tx continues to send statements, which then run in autocommit mode. A
// wrapped handle notices that the transaction has ended, and refuses the later statements. With a
// bare handle, nothing could refuse those statements. So this package has no function that guards a
// transaction of a bare handle.
//
// # Differences from the bare driver
//
// As long as no newer holder has claimed, a wrapped handle gives the same rows, results and errors
// as a bare handle. Calls with a fence have these exceptions:
//
//   - A statement that could end the guard fails with ErrInvalidArgument. [docs/mysql.md] lists
//     those statements. A statement whose first word is misspelled fails with the same error, and
//     never reaches the server.
//   - After the server has rolled a transaction back, the later statements of that transaction fail
//     with [ErrRolledBack].
//   - If you send a statement outside a transaction, the wrapper begins and commits a transaction
//     for that statement. So several statements in one string succeed or fail together, and a
//     cancelled statement is not committed. At the isolation level serializable, a SELECT locks its
//     rows.
//   - If you send a query outside a transaction, the wrapper buffers the rows, and returns them
//     after the commit. So Query may return an error that the driver would report in Rows.Err. A
//     write that returns more than 256 MiB fails with ErrInvalidArgument.
//   - If such a query only reads, and returns more than 16 MiB, the wrapper streams the rows. The
//     server sees the session as idle while your rows.Next loop processes the last few MiB. If that
//     takes longer than the session's idle timeout, the query fails.
//   - ROW_COUNT(), FOUND_ROWS() and SHOW WARNINGS describe your previous statement only inside a
//     transaction, and only if that statement did not fail.
//   - If the reply to a commit is lost, the call returns ErrUnknownOutcome, and is never retried. A
//     statement outside a transaction waits for that reply until 250 ms after its context has
//     ended. Tx.Commit ignores the context, as it does with the bare driver. To limit the wait of
//     Tx.Commit, set readTimeout in the DSN.
//   - An error of BeginTx is wrapped in another error. An error that occurs after the context has
//     ended is wrapped too, and also matches the context's cause.
//   - If the server is read-only, the wrapper assumes that a failover has happened, and the pool
//     reconnects. If the new connection is read-only too, the call fails with [ErrReadOnly].
//
// # Sessions
//
// A call without a fence can leave table locks or an open transaction on its connection. For
// example, CALL can do so, and so can BEGIN as SQL text. A new transaction would release those
// locks or commit the open transaction. So the wrapper treats the connection as follows:
//
//   - If the call without a fence has succeeded, a guarded call that gets the same connection fails
//     with ErrInvalidArgument. A claim takes another connection.
//   - If the call without a fence has failed, and the connection has returned to the pool, the
//     wrapper closes the connection before a claim or a guarded call can use it. Closing the
//     connection rolls the open transaction back.
//
// The wrapper also closes a connection whose session may still have your settings. Suppose that you
// change a setting on a sql.Conn or sql.Tx, and defer a statement that resets the setting. If the
// wrapper refuses the deferred statement, the next user of the connection would get your setting.
// So after a sql.Conn or sql.Tx has run any statement, the wrapper does not let the pool reuse the
// connection in these cases:
//
//   - The wrapper has refused a later call on that sql.Conn or sql.Tx.
//   - The sql.Tx is guarded, and its context has ended.
//
// # Nested locks
//
// A context carries the fences of all enclosing locks (see [fencedstore.Tenures]). A call fails
// with ErrStale if the database has a newer claim for any of those fences.
//
// The rules for nested locks are the same as in package postgres, with one exception. The exception
// concerns an outer lock whose resource has never been claimed in this database. If another holder
// makes the first claim of that resource, the claim does not wait for your open transactions.
//
// You can take a lock inside an open transaction. The lock then guards the transaction from the
// first statement that has the lock's context. Two checks are delayed in that case, until the
// transaction's next plain SELECT. A plain SELECT reads a table, and has no FOR UPDATE or FOR
// SHARE. If there is no plain SELECT, the checks run at Commit.
//
//   - The first check concerns outer locks that do not have this store in their Stores. The wrapper
//     checks their fences only at that SELECT or Commit. Until then, tables that use [Protect]
//     ignore those fences.
//   - The second check concerns the isolation level repeatable read, which is the default. If the
//     transaction has read data before it took the lock, the transaction cannot see what the
//     previous holder wrote. The SELECT or Commit then fails with ErrInvalidArgument. Use
//     sql.LevelReadCommitted for such transactions.
//
// [docs/mysql.md]: https://github.com/fenced-go/fenced/blob/main/docs/mysql.md
package mysql
