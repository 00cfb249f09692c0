// Package fenced makes distributed locks safe. A Redis lock gives each holder a rising fencing
// token, the fence. The store that has the data checks the fence, and refuses the writes of an older
// holder.
//
// This package has no code. Start with these packages:
//
//   - [github.com/fenced-go/fenced/fencedlock] has the lock. Locker.Do runs a function under a
//     lock.
//   - [github.com/fenced-go/fenced/fencedstore] has the type Fence, and the errors that all stores
//     return.
//   - [github.com/fenced-go/fenced/fencedstore/postgres],
//     [github.com/fenced-go/fenced/fencedstore/mysql] and
//     [github.com/fenced-go/fenced/fencedstore/s3compat] check fences. Other packages in the
//     directory fencedstore check fences for files, data in Redis, and HTTP services.
//   - [github.com/fenced-go/fenced/migrations] has the tables that the Postgres store needs.
//   - [github.com/fenced-go/fenced/cmd/fenced] runs scripts under a lock, and checks your servers.
//
// README.md has a whole program, and links to the manual.
package fenced
