// Package migrate applies the migrations of package migrations to a Postgres database, with goose.
// Any number of processes may do so at once.
//
// Call [Up] where your other migrations run, and use the same database role as for those
// migrations. That role will own the schema. Do not use your service's role, because the service
// should not own the schema.
//
// If two processes, A and B, call Up at once, this happens:
//
//  1. Both processes see that a migration is missing.
//  2. A begins a transaction, and takes the migration lock.
//  3. B finds that the lock is taken, and tries again after a second.
//  4. A applies the migration and commits, which frees the lock.
//  5. B sees that the migration is already applied, and skips it.
//
// # Guarantees
//
// Each migration runs once, in a transaction of its own. The same transaction records that the
// migration has run. If no migration is missing, Up takes no lock and waits for nobody. Up does not
// change a schema that is newer than its own migrations. So an older release of your program can
// restart while a newer release migrates.
//
// The migration lock is an advisory lock with the key [LockID]. The first statement of each
// migration's transaction takes the lock. The server frees the lock when the transaction or its
// connection ends.
//
//   - A process that waits for the lock keeps no transaction open. It waits until [LockTimeout] has
//     passed or its context ends.
//   - If a process is killed while it has the lock, other processes wait only until its current
//     statement has ended.
//   - If a process is paused between two statements, the server ends its transaction after a
//     minute. If the session sets idle_in_transaction_session_timeout, that timeout applies
//     instead.
//
// The SQL files in migrations.FS do not take the lock. If you run those files with another tool,
// that tool needs a lock of its own.
//
// # Poolers
//
// Up keeps no state in the session, so it works behind a pooler in transaction mode, such as
// PgBouncer. If the pooler does not support prepared statements, the driver must not rely on them.
// For pgx, put default_query_exec_mode=exec into the URL.
//
// # Rights
//
// For the first migration, the role needs CREATE on the database. Afterwards, the role owns the
// schema. [Up] refuses a schema that belongs to another role, because somebody could have tampered
// with that schema. Package migrations lists the rights that your application needs.
package migrate
