// Command mysql measures the cost of fencing on one real MariaDB or MySQL, which syncs every commit
// to disk.
//
// An operation updates one row, and every connection has its own row. All connections share the
// same fences, which they get in a context like that of Locker.Do. The variants are:
//
//	update    one autocommit UPDATE on the unwrapped driver
//	unfenced  the same through OpenSQL, without a fence
//	single    the same with a fence
//	tx        BEGIN, UPDATE, COMMIT on the unwrapped driver
//	guarded   the same through OpenSQL, with a fence
//	set       the same under a set of 100 fences
//	claim     SQLStore.Claim with a new fence, every connection on its own resource
//
// Then one connection updates 1 and 1,000 rows of one account, with a fence, in these tables:
//
//	open      without triggers
//	whole     with the triggers of Protect
//	by        with the triggers of ProtectBy
//
// The driver has its default options, so it prepares each UPDATE before running it.
package main
