// Command load runs a one-minute soak test of the lock and the Postgres store. It looks for errors,
// and for leaks of memory, goroutines and Redis keys.
//
// Four workloads share one process, one real Redis and one real Postgres that syncs every commit:
//
//	free      acquire and release of an uncontended resource
//	guarded   acquire, claim, one guarded transaction, release
//	waiting   acquire and release of one of four resources, by sixteen waiters
//	          in two Lockers
//	held      a thousand locks that are only renewed
//
// The workers first run at full speed for a tenth of the duration, to find the maximum rate. Then
// they run at 60 % of that rate, on a fixed schedule. Latency is measured from the scheduled start,
// so a stall shows up as high latency (no coordinated omission).
//
// Contended locks are checked for overlapping holders and for rising fences. At the end, every
// acknowledged write must be in the database, and no held lock may be lost. The command fails on
// any error, or if resource usage has grown too much between the first and the last third of the
// run.
package main
