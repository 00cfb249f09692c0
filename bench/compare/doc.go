// Command compare counts the updates that are lost when the holders of a distributed lock are
// paused. It runs the same workload under different locks, on one real Redis and one real Postgres.
//
// Worker processes repeat these steps:
//
//	acquire the account's lock
//	read the account's counter                     n = 41
//	  work                                         ◀─ some are paused here
//	check that the lock is still held              if not, give up
//	                                               ◀─ and some here
//	write n + 1, and the invoice n + 1             in one transaction
//	release
//
// A pause is a real SIGSTOP that outlasts the lock's TTL. It simulates a suspended machine, a
// throttled container or a long garbage collection. Every worker checks its lock before it writes,
// which is more than most programs do.
//
// # What is counted
//
//	acknowledged   writes that the worker was told are committed
//	pauses         SIGSTOPs, and how many of them came after the check
//	noticed        writes that the worker skipped because the check failed
//	refused        writes that the store refused
//	stale          writes that the store accepted after a newer holder's read
//	duplicates     invoices that repeat an invoice number of their account
//	lost           committed increments that are missing from the final counters
//
// The last three figures come from the database, not from the workers. The database logs every read
// and write while the counter's row is locked, so the log has their true order.
//
// Every lock gets the same number of pauses, from the same seed. The command fails if fenced loses
// an update or accepts a stale write.
package main
