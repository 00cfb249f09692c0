// Package redisstore fences data that is kept in Redis. One script checks the fences and runs the
// commands, in one round trip, on a single server, Sentinel or Cluster.
//
// Its guarantee is weaker than that of the other stores. Redis replicates asynchronously, so a
// failover, or a restart without appendfsync always, can lose a claim together with the writes
// after it. The previous holder can then write again until the next claim.
//
// docs/stores.md has the key layout and the limits.
package redisstore
