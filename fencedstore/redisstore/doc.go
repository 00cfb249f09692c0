// Package redisstore fences data that is kept in Redis. One script checks the fences and runs the
// commands, in one round trip, on a single server, Sentinel or Cluster.
//
// Its guarantee is weaker than that of the other stores. Redis replicates asynchronously, so a
// failover, or a restart without appendfsync always, can lose a claim together with the writes
// after it. The previous holder can then write again until the next claim.
//
// [docs/stores.md] shows its use, and [docs/internals/formats.md] has the key layout.
//
// # Differences from TxPipelined
//
// [Store.Pipelined] gives the same results and the same data as go-redis's TxPipelined, except:
//
//   - A command that fails while it runs, as with WRONGTYPE, stops the rest. With
//     Options.ContinueOnError the rest runs, as in MULTI.
//   - redis.Nil is an error of its own command only.
//   - A command with too few words, such as SAdd of an empty slice, is an ErrInvalidArgument in
//     place of EXECABORT. Nothing runs.
//   - A command that the server denies or does not know is a plain error, and nothing runs. On
//     Redis 6.2 it fails in its turn.
//   - A full server still runs a list made only of writes that need no memory, such as DEL, LPOP
//     and XACK.
//   - Do returns RESP2 values, so a score is a string.
//   - Some commands are limited to [MaxArgs] words.
//   - Blocking commands, scripts, SORT, commands of modules, and BITFIELD beyond 53 bits are an
//     ErrInvalidArgument.
//
// # Cluster
//
// Keys must have the hash tag that the resource's name would have as a key. All fences that guard
// one call need the same tag too, as {bank}/a and {bank}/b have. Otherwise the call is an
// ErrInvalidArgument. A fence that may be skipped (see [Store.Pipelined]) can have another tag, and
// then costs one more round trip.
//
// While a slot migrates, its writes and the first claim of a resource can fail with TRYAGAIN, and
// [Store.Forget] can leave its marks for a later call.
//
// A server has one floor of forgotten marks, and a Cluster has up to one for each slot. So floors
// do not carry over if the keys are copied from one kind to the other.
//
// # Rights and clients
//
// An ACL user needs EVAL, EVALSHA, GET, SET, TIME, HGET, HMGET, HSET, HKEYS and HDEL, and the keys
// fencedstore:*. Forget also needs SCAN, HSETNX and DEL. [Store.Check] needs INFO, and uses CONFIG
// GET if it may.
//
// Without the right to SET, and while a slot migrates, long replies do not expire after
// Options.ReceiptTTL. They stay in the mark's hash until the caller's next write or the next claim.
//
// Ring clients are refused, and go-redis hooks that rewrite keys are not supported.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package redisstore
