// Package migrations holds the SQL that package fencedstore/postgres needs in a
// database: the schema fencedstore with its functions and the table of fences.
// It imports nothing but the standard library.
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
// If the schema exists before you create it, somebody else made it: do not use it.
//
// # Rights
//
// The role that migrates owns the schema. What ALTER DEFAULT PRIVILEGES gives away is taken
// back. PUBLIC gets only fencedstore.forget_scratch, which refuses a role that may not claim.
// docs/postgres-setup.md lists the grants for each feature.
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
// Each may be called again and replaces the earlier settings. Each waits for the
// transactions that use the table, while new ones wait behind it, for 5 seconds
// (p_wait_ms) or lock_timeout, whichever is less. In resources and prefixes double every
// backslash, as in the table of fences.
//
// # Going down
//
// A Down part runs only by itself and in a transaction, as with goose down.
// The first migration's Down part drops the table of fences and with it every high-water
// mark: older holders would be let in again. Stop all holders first. Going down from
// 00002_protect leaves every table unprotected; from 00003_rows, the columns stay; from
// 00004_once, the record of the keys that are done is lost; from later ones, nothing.
// Tables that exempt inserts keep doing so below 00007_inserts.
package migrations
