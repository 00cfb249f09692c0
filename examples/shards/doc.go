// Command shards keeps tenants on several Postgres databases, and moves them while their jobs run.
// README.md sets it up, and explains it.
//
// # What the mover needs of a schema
//
// List every table of the tenant in the variable tables (copy.go), without its partitions. Each
// table needs a "tenant" column that is never NULL, and must be on the search_path. If an unlisted
// table references a listed one by a foreign key, or inherits from it, move and purge change no
// rows and fail with errUnlistedTable. They do not notice any other unlisted table, and its rows
// stay on the old shard. They cannot find tables by the "tenant" column, because a shared outbox
// can have that column too. The example cannot move tables that inherit, or that reference each
// other, so adapt copy.go for those.
//
// Both shards need the same columns in the same order. Identity columns keep their values, and the
// new shard computes generated columns again. If the copy differs, the move fails. The mover holds
// the tenant's rows of one table in memory, up to 1 GB as text. Do not migrate a shard during a move
// or a purge.
//
// A tenant's rows may refer only to its own rows, or to data that is the same on every shard. The
// mover copies IDs as they are, so give the rows of a shared table, such as plans, the same IDs
// everywhere. It does not copy large objects. Protect every listed table, or a cascading delete
// during a purge can reach another tenant's rows.
//
// If row-level security applies to the mover's role on a listed table or on placement, move and purge
// change no rows and fail with errRowSecurity. Give the role BYPASSRLS.
//
// Your triggers must ignore the mover, for example by its role. Copying and purging fire them like
// any INSERT and DELETE. The comparison notices a trigger that changes a listed table, but not one
// that writes elsewhere, as to a shared outbox.
package main
