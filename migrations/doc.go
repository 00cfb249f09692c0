// Package migrations holds the SQL that package fencedstore/postgres needs in a
// database: the schema fencedstore with its functions and the table of fences.
// It imports nothing but the standard library.
//
// Package migrations/migrate applies it with goose, safely from many processes at once.
// Other tools take plain SQL without the Down parts from [UpFS] or [UpSQL]. All ways give
// the same schema, and each can continue where another stopped.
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
// The role that migrates owns the schema. Nothing is granted to PUBLIC, and what ALTER
// DEFAULT PRIVILEGES gives away is taken back. A role that runs guarded work needs no more
// than
//
//	GRANT USAGE ON SCHEMA fencedstore TO app;
//	GRANT EXECUTE ON FUNCTION fencedstore.version, fencedstore.claim,
//	  fencedstore.guard, fencedstore.guard_many, fencedstore.holders,
//	  fencedstore.claim_many, fencedstore.take_over, fencedstore.evict_older,
//	  fencedstore.terminate TO app;
//
// The last four serve group claims and eviction; claims work without them. Migration 5
// grants them to the roles that may claim at that time.
//
// The commands fenced status, list and evict need fencedstore.marks. Migration 6 grants it to
// the roles that may call holders at that time.
//
// fencedstore.evict ends other sessions: it is for operators, and needs its
// owner to be a member of pg_signal_backend.
//
// Whoever may execute claim can lock everybody else out of a resource by
// claiming a huge fence: grant it to the fenced services only. Do not let their
// role own the schema.
//
// The owner of a table that is to be protected by fencedstore.protect needs
//
//	GRANT USAGE ON SCHEMA fencedstore TO owner;
//	GRANT EXECUTE ON FUNCTION fencedstore.protect, fencedstore.protect_by,
//	  fencedstore.unprotect, fencedstore.install, fencedstore.take,
//	  fencedstore.guards, fencedstore.cap, fencedstore.enforce,
//	  fencedstore.by_column TO owner;
//
// Clients that guard their work with a fence as text need EXECUTE on fencedstore.enter
// and guard.
//
// For row mode, owners of tables need EXECUTE on fencedstore.fence_rows, take, guards,
// cap and fence_row, and clients on fencedstore.row_guard. For work that is done once,
// clients need it on fencedstore.once. The role that cleans up needs it on
// fencedstore.forget and fencedstore.forget_once. All of them need USAGE on the schema.
//
// # Protecting tables in a migration
//
//	SET lock_timeout = '2s'; -- at most 5 s, see below
//	SELECT fencedstore.protect('stock', 'stock');
//	SELECT fencedstore.protect_by('invoice', 'tenant', 'tenant/', p_warn => true);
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
package migrations
