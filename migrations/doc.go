// Package migrations holds the SQL that package fencedstore/postgres needs in a
// database: the schema fencedstore with its functions and the table of fences.
// It imports nothing but the standard library. Package migrations/mysql is the same for MySQL.
//
// Package migrations/migrate applies it with goose, safely from many processes at once.
// Other tools take plain SQL without the Down parts from [UpFS] or [UpSQL], and sql-migrate
// from [SQLMigrateFS] or [SQLMigrateScript]. All ways give the same schema, and each can
// continue where another stopped.
//
// With psql, in the folder of these files (it skips the Down parts, and what is applied):
//
//	cat *.sql | psql "$URL" -v ON_ERROR_STOP=1
//
// With the goose command, which needs the schema for its version table:
//
//	psql "$URL" -c 'CREATE SCHEMA fencedstore'
//	goose -table fencedstore.goose_version postgres "$URL" up
//
// If CREATE SCHEMA finds that the schema exists, somebody else has created it and may have tampered
// with it. Do not use it.
//
// With golang-migrate, use the source iofs.New(migrations.UpFS(), "."), and give it an
// x-migrations-table of its own.
//
// With sql-migrate, add the output of "fenced migrate sql --sql-migrate" or of [SQLMigrateScript]
// as one of your migrations. Or use an HttpFileSystemMigrationSource on
// http.FS(migrations.SQLMigrateFS()), in a MigrationSet with its own TableName.
//
// # Rights
//
// The role that migrates owns the schema. The migrations revoke what ALTER DEFAULT PRIVILEGES would
// grant. PUBLIC gets only fencedstore.forget_scratch, which refuses a role that may not claim.
// Other roles need no right on the schema's tables. They need USAGE on the schema, and EXECUTE on
// the functions of the features that they use:
//
//   - claims and guards: version, claim, guard, guard_many, holders
//   - grouped claims and eviction, without which claims still work: claim_many, take_over,
//     evict_older, terminate
//   - RunOnce and Once: once
//   - fences sent as text: enter, guard
//   - writing in row mode: row_guard
//   - Inspect, and the commands status, list and evict: marks
//   - operators: evict, raise, forget, forget_once
//   - protecting a table, as its owner: protect, protect_by, protect_by_except_inserts, unprotect,
//     install, take, guards, cap, enforce, by_column
//   - enabling row mode, as the table's owner: fence_rows, take, guards, cap, fence_row
//
// The command "fenced grants ROLE" prints the statements for the usual kinds of role.
//
// Migration 5 grants its functions to the roles that may claim at that time, migration 6
// grants fencedstore.marks to those that may call holders, and migration 7 grants
// protect_by_except_inserts to those that may call protect_by. fencedstore.evict needs the
// schema's owner to be a member of pg_signal_backend.
//
// # Protecting tables in a migration
//
//	SET lock_timeout = '2s'; -- at most 5 s, see below
//	SELECT fencedstore.protect('stock', 'stock');
//	SELECT fencedstore.protect_by('invoice', 'tenant', 'tenant/', p_warn => true);
//	SELECT fencedstore.protect_by_except_inserts('balance', 'account', 'account/');
//	SELECT fencedstore.unprotect('stock');
//	SELECT fencedstore.fence_rows('account');
//
// Each may be called again and replaces the earlier settings. Each waits for the transactions that
// use the table, and blocks new transactions meanwhile. It gives up after 5 seconds (p_wait_ms) or
// lock_timeout, whichever is less. In resource names and prefixes, write every backslash twice.
//
// # Going down
//
// A Down part runs only by itself and in a transaction, as with goose down.
// The first migration's Down part drops the table of fences and with it every high-water
// mark: older holders would be let in again. Stop all holders first. The other Down parts have
// these effects:
//
//   - 00002_protect leaves every table unprotected.
//   - 00003_rows leaves the columns of row mode in place.
//   - 00004_once loses the keys of RunOnce.
//   - Later ones lose nothing. Tables that exempt inserts keep doing so below 00007_inserts.
package migrations
