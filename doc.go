// Package fenced makes distributed locks safe. A Redis lock gives each holder a rising fencing
// token, the fence. The store that has the data checks the fence, and refuses the writes of an older
// holder.
//
// This package has no code. Most services need only these ten calls and types:
//
//   - [github.com/fenced-go/fenced/migrations/migrate.Up] installs fenced's tables in Postgres.
//   - [github.com/fenced-go/fenced/fencedstore/postgres.New] makes a store on a pgx pool.
//   - [github.com/fenced-go/fenced/fencedstore/postgres.Store.RepoWith] replaces that pool in
//     your repositories, and guards each query with the fences of its context.
//   - [github.com/fenced-go/fenced/fencedstore/postgres.OpenSQL] opens a handle of database/sql that
//     does the same. NewSQL makes its store. Package mysql has both calls too.
//   - [github.com/fenced-go/fenced/fencedlock.New] makes a Locker on a Redis client. Give it the store
//     in Options.Stores.
//   - [github.com/fenced-go/fenced/fencedlock.Locker.Do] runs a function under a lock. TryDo does not
//     wait for a holder.
//   - [github.com/fenced-go/fenced/fencedstore.Fence] is the token that the function gets.
//   - [github.com/fenced-go/fenced/fencedlock.ErrLost] says that the lock ended before its release.
//   - [github.com/fenced-go/fenced/fencedstore.ErrStale] says that the store has refused a write,
//     because it knows a newer fence.
//   - [github.com/fenced-go/fenced/fencedstore.ErrUnknownOutcome] says that a write may or may not
//     have happened.
//
// Other packages in the directory fencedstore check fences for S3, files, data in Redis, and HTTP
// services. [github.com/fenced-go/fenced/cmd/fenced] runs scripts under a lock, and checks your servers.
//
// This package's example runs without a server. README.md has one on Redis and Postgres, and links
// to the manual.
package fenced
