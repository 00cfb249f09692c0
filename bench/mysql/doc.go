// Command mysql measures the cost of fencing on a real MariaDB or MySQL server, which syncs every
// commit to disk. The driver has its default options, so it prepares each UPDATE before running it.
//
// The first benchmark compares the plain driver with fenced's wrapper (OpenSQL). Each connection
// repeatedly updates its own row, and all connections use the same fences. The variants are:
//
//	update    plain driver: an autocommit UPDATE
//	unfenced  wrapper: an autocommit UPDATE, without a fence
//	single    wrapper: an autocommit UPDATE, with one fence
//	tx        plain driver: BEGIN, UPDATE, COMMIT
//	guarded   wrapper: BEGIN, UPDATE, COMMIT, with one fence
//	set       wrapper: BEGIN, UPDATE, COMMIT, with 100 fences
//	claim     no UPDATE: each connection records a new fence for its own resource
//
// The second benchmark measures the triggers that reject writes without a fence. One connection
// runs a fenced UPDATE of 1 row, and then of 1,000 rows, on each of these tables:
//
//	open      no triggers
//	whole     triggers that require one fence for the whole table (Protect)
//	by        triggers that require the fence of each row's account (ProtectBy)
//
// The third benchmark runs a whole job: it takes a lock in a real Redis, claims, and runs one UPDATE
// in a transaction.
//
//	do        Locker.Do, with BeginTx and Commit
//	dotx      fencedlock.DoTx
package main
