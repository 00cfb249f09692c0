// Command mysql measures what guarding work costs on one real MariaDB or MySQL, where every commit
// is synced to the disk.
//
// An operation updates one row, and every connection has a row of its own. The contexts are those
// of a Locker, and all connections share the fences. The variants are
//
//	update    one UPDATE on the bare driver, which commits by itself
//	unfenced  the same through OpenSQL, without a fence
//	single    the same with a fence
//	tx        BEGIN, UPDATE, COMMIT on the bare driver
//	guarded   the same through OpenSQL, with a fence
//	set       the same under a set of 100 fences
//	claim     SQLStore.Claim with a new fence, every connection on its own resource
//
// Then one connection updates 1 and 1,000 rows of one account, with a fence, in these tables:
//
//	open      without triggers
//	whole     under Protect
//	by        under ProtectBy
//
// The DSN has the driver's defaults, so it prepares each UPDATE before it runs it.
package main
