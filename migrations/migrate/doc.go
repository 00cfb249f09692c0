// Package migrate brings the schema of package migrations into a database, with
// goose, from any number of processes at once. Call [Up] where your other migrations
// run, with their role: the service's should not own the schema.
//
//	pod A            database                          pod B
//	Up ────────────▶ version 0: something to do
//	                 version 0: something to do ◀───── Up
//	BEGIN; lock ───▶ A's, until COMMIT
//	                 busy, ask again in 1 s ◀───────── BEGIN; lock
//	step 1; COMMIT ▶ version 1
//	                 version 1: nothing to do ◀─────── step 1?
//
// # Guarantees
//
// Each step runs once, in a transaction of its own together with the record of
// it. When there is nothing to do, Up takes no lock and waits for nobody. It leaves a newer schema
// alone, so an older release can restart while a newer release migrates.
//
// The lock is an advisory lock (key [LockID]) of the step's transaction, taken by its
// first statement. Waiting for it holds no transaction open. The server frees it when the
// transaction or its connection ends: a migrator that was killed blocks others only until
// the statement that it was running has ended. If a migrator is paused between two
// statements, the server ends its transaction after a minute, or after the session's own
// idle_in_transaction_session_timeout. Up waits for another migrator until LockTimeout has passed
// or the context ends. The files of migrations.FS do not take the lock, so another tool that runs
// them needs a lock of its own.
//
// # Poolers
//
// Up keeps no state in the session, so it works behind a pooler in transaction mode, such as
// PgBouncer. The driver must not rely on prepared statements that the pooler does not support. For
// pgx, put default_query_exec_mode=exec into the URL.
//
// # Rights
//
// The role needs CREATE on the database for the first migration and owns the
// schema afterwards. [Up] refuses a schema that belongs to another role, since somebody
// could have prepared it. For the rights of the application see package migrations.
package migrate
