// Command postgres measures the cost of the guard, which checks the fence in each transaction. It
// uses one real Postgres with the default configuration, which syncs every commit to disk.
//
// An operation is a transaction that updates one row. All guarded operations use the same fence,
// and every connection has its own rows. The variants are:
//
//	update    one autocommit UPDATE
//	two       a batch of SELECT 1 and UPDATE
//	tx        BEGIN, UPDATE, COMMIT
//	upsert    a batch of an upsert of the fence and UPDATE
//	share     a batch of SELECT … FOR SHARE of the fence and UPDATE
//	bare      a batch of a minimal guard function and UPDATE
//	exec      Store.Exec: guard and UPDATE in one round trip
//	batch     Store.SendBatch with one UPDATE, also in one round trip
//	late      a batch of UPDATE and guard
//	cte       an UPDATE with FOR SHARE in a CTE
//	row       an UPDATE that compares a fence in the row itself
//	policy    a batch of set_config and UPDATE; row-level security checks the fence
//	separate  BEGIN, guard, UPDATE, COMMIT
//	intx      Store.InTx: as tx, with the guard sent together with BEGIN
//	commit    as tx, with the guard sent together with COMMIT
//	trigger   Store.Exec on a table protected by triggers
//	shown     a batch of set_config instead of the guard, and UPDATE, on that table
//	enter     a batch of fencedstore.enter and UPDATE, on that table
//	claim     Store.Claim with a new fence, every connection on its own resource
//
// docs/internals/design.md says which of these accept a stale holder's write. They are measured
// with one shared fence, with a fence per row, and with 1 ms of network latency. Further runs
// measure the WAL bytes, row versions and multixacts per write.
//
// The overhead of triggers and of database/sql is measured with synchronous_commit off. The
// variants for database/sql use pgx's driver:
//
//	driver    one UPDATE on the unwrapped driver
//	unfenced  the same through OpenSQL, without a fence
//	single    the same with a fence
//	guardsql  BEGIN, GuardSQL, UPDATE, COMMIT on the unwrapped driver
//	wrapped   BEGIN, UPDATE, COMMIT through OpenSQL, with a fence
//	nested    the same inside an outer fence that this database has never seen
package main
