// Package redisstore fences data that is kept in Redis. One Lua script checks the fences and runs
// your commands, in one round trip. The store works with a single server, with Sentinel and with a
// Cluster.
//
// This store gives a weaker guarantee than the other stores, because Redis can lose a claim,
// together with the writes that followed the claim. That can happen in a failover, because Redis
// replicates asynchronously. It can also happen in a restart, unless Redis has the setting
// "appendfsync always". The previous holder can then write again until the next claim.
//
// [docs/stores.md] shows how to use the store. [docs/internals/formats.md] has the layout of its
// keys.
//
// # Differences from TxPipelined
//
// [Store.Pipelined] gives the same results and writes the same data as TxPipelined of go-redis,
// with these exceptions:
//
//   - If a command fails while it runs, for example with WRONGTYPE, the later commands do not run.
//     With Options.ContinueOnError, the later commands run, as they do in MULTI.
//   - If a command returns redis.Nil, only that command has the error. Pipelined does not return
//     redis.Nil.
//   - If a command has too few arguments, such as SAdd with an empty slice, the call fails with
//     ErrInvalidArgument in place of EXECABORT. No command runs.
//   - If the server denies a command or does not know it, the call fails with an ordinary error,
//     and no command runs. Redis 6.2 cannot check rights in advance, so there the earlier commands
//     run before a denied or renamed command fails.
//   - A server that has reached maxmemory still runs the commands, if all of them are writes that
//     need no memory, such as DEL, LPOP and XACK.
//   - The method Do of the redis.Pipeliner returns RESP2 values. For example, the score of a sorted
//     set is a string.
//   - The store can send at most 7,900 words in one command ([MaxArgs]). The command's name and
//     each argument count as one word. The store splits a longer list of keys, members or fields,
//     as in SADD, into several commands. If a longer command cannot be split, such as MSETNX,
//     XADD or XACKDEL, the call fails with ErrInvalidArgument.
//   - The call fails with ErrInvalidArgument if it has a blocking command, a script, SORT, a
//     command of a module (including vector sets), a command that is newer than Redis 8.6 and
//     Valkey 9.1, or a BITFIELD of more than 53 bits. The same goes for rarer reads, such as DIGEST,
//     XPENDING and XINFO. Send those through the client.
//
// # Cluster
//
// In a Cluster, the keys and the resource's name must have the same hash tag. The hash tag is the
// text in braces, or the whole name if the name has no braces. For example, the resources "bank"
// and "{bank}/a" can both write the key "{bank}:total". If several fences guard one call, all their
// resources need the same hash tag, as "{bank}/a" and "{bank}/b" have. A call that breaks these
// rules fails with ErrInvalidArgument.
//
// With nested locks, a lock that does not use this store may have a different hash tag. See
// [Store.Pipelined].
//
// While the Cluster moves a hash slot to another node, writes to that hash slot can fail with
// TRYAGAIN, and no command runs. They always do if a command may delete or empty a key that a later
// command names. The first claim of a resource can fail in the same way. [Store.Forget] may skip
// the marks in that hash slot, and a later call of Forget deletes them.
//
// When Forget deletes marks, it stores the highest deleted fence, called the floor. The floor keeps
// old holders from claiming a resource whose mark was deleted. A single server has one floor, but a
// Cluster has a separate floor for each hash slot. So the floors stop working if you copy the keys
// from a single server to a Cluster, or the other way round. End all old holders before you use
// such a copy.
//
// # Rights and clients
//
// An ACL user needs access to the keys fencedstore:*, and needs these commands:
//
//   - Claims and writes need EVAL, EVALSHA, GET, SET, TIME, HGET, HMGET, HSET, HKEYS and HDEL.
//   - Forget also needs SCAN, HSETNX and DEL.
//   - [Store.Check] needs INFO. It also uses CONFIG GET if that command is allowed.
//   - A Cluster, a database other than 0 and a client name need their rows in [docs/redis.md].
//
// The store saves the replies of each call in Redis, so that a retry by go-redis does not run the
// commands twice. The comment of [Options.ReceiptTTL] says how long the replies stay there.
//
// The store refuses a redis.Ring client. It does not support go-redis hooks that rewrite keys.
//
// [docs/internals/formats.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/formats.md
// [docs/redis.md]: https://github.com/fenced-go/fenced/blob/main/docs/redis.md
// [docs/stores.md]: https://github.com/fenced-go/fenced/blob/main/docs/stores.md
package redisstore
