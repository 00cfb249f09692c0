// Package s3compat fences objects on any S3-compatible store.
//
// Open a [Store] once, add it to the lock's Stores, and write with the holder's fence:
//
//	store, err := s3compat.Open(ctx, client, "reports", nil)
//	...
//	err = store.Publish(ctx, f, "charts/index.yaml", body, nil)
//
// There are two ways to write. [Store.Publish] writes an ordinary object under its own key, which
// any S3 client can read. [Store.Put] and [Store.Update] write values in a private layout, where
// several keys can change in one step; those values are read through this package.
//
// Each resource has one register: an object with the fence and a random write ID in its bytes. The
// register is changed only by small conditional PUTs, and is never deleted. A fence ID in each
// object's metadata would not be enough. An ETag is a hash of the bytes, so a stale If-Match still
// passes after a newer holder has written equal bytes or changed only the metadata.
//
// Publish commits a multipart upload in the register before it completes the upload, and a claim
// finishes every upload that it finds there. In the private layout, small values live in the
// register itself. Larger ones are uploaded to names that are used once, and become visible when
// the register refers to them. [docs/s3.md] is the manual, and [docs/internals/s3-layout.md] describes
// all that is stored.
//
// # Guarantees
//
// When Claim has returned nil, no commit of an older fence succeeds any more, and
// what is read from then on stays until the holder itself changes it. A refused
// call changes nothing that anybody can see. A [Store.Update] of several keys is
// one step. This needs three things of a store, and [Open] tests them: PUT with
// If-None-Match: *, PUT with If-Match, and reads that show what was written.
//
// A lost reply is not mistaken for a refusal. The Store turns off the SDK's retries, because the
// retry of a conditional write would be refused by the write's own effect. Instead it resends the
// same request until the register's ETag has changed, after which no copy of the request can
// succeed. The register lists its last 65 write IDs, which tell whether a copy did. The upload of a
// value that fits one request is resent under a new name.
//
// # What it does not do
//
// It protects only against writers that use this package. Restrict the credentials
// of holders so that they cannot bypass it: on AWS a bucket policy can demand
// s3:if-match or s3:if-none-match for the registers, see [docs/s3.md].
//
// A call guards only the fence that it is given, and not the other fences of its context. Under
// DoMany or nested locks, the loss of another lock does not make S3 refuse the write.
//
// There is no Forget: a resource's register stays when its keys are deleted. Customer-provided
// encryption keys (SSE-C) are not supported.
//
// A write is atomic within one resource only. Commits to a resource run one after another, and
// concurrent calls of one Store share them. Beyond some hundred keys the entries move to a tree of
// immutable pages, which a Store caches. A page that a commit replaces is garbage until a GC. A resource
// is tested with 100,000 keys; List, Clear and GC take time in proportion to the keys.
//
// If the bucket loses a register, or an older register is restored, the fence is lost with it. A
// Store that has seen the newer register returns [ErrRegisterGone]. A new process cannot detect the
// loss when it claims, nor can a Store that has seen 65,536 other registers since. [Store.GC] then
// keeps the values that the register has forgotten, and [Store.Repair] finds them.
//
// A provider whose conditional writes are atomic only most of the time, or only on one front end,
// can pass the tests of Open. Run package storetest against yours.
//
// A value is compared with its checksum only if it is inline, or is read from start to end. A range
// is checked by position and size. If the value's ETag has changed and it has at most 64 MiB, the
// first ranged read checks the whole value. Every write carries a digest, so that the store refuses
// one that was damaged.
//
// # Errors
//
// Every error that is not about an argument is an *[Error], which names the bucket, key and fence.
// It wraps an error of package fencedstore, of this package or of the SDK.
//
// After a [fencedstore.ErrUnknownOutcome], the write may have taken effect, or may still do so
// until the next claim or commit by any holder. Its uploaded data stays. Any other error means that
// nothing was changed. That includes the refusals [fencedstore.ErrStale],
// [fencedstore.ErrFenceReused] and [fencedstore.ErrNotClaimed].
//
// Throttling, 5xx answers and lost connections are retried until the context ends, and each request
// for at most Options.SettleTimeout. After ExpiredToken, the client's credentials are fetched again.
// A silent upload is given up only slowly (see Options.AttemptTimeout), so give large writes a
// deadline. A download that is cut, or silent for AttemptTimeout, goes on where it stopped.
//
// An object counts as absent only if the store answers NoSuchKey. A 404 without
// that code is taken for a proxy's: the request is repeated, and if the 404
// remains it is returned as an ordinary error. If the credentials fail before anything is sent, the
// error is an ordinary one too.
//
// # Stores
//
// [Open] tests what each endpoint and bucket support, and decides nothing by the vendor's name.
// A bucket policy that demands a condition on every write works, if it exempts the parts of uploads
// by s3:ObjectCreationOperation. Object Lock works too.
//
// Versioned buckets work, but not on Ceph 16; expire old versions of registers by a lifecycle rule,
// and never the current one. On a store with eventual reads across regions, ask for strong ones in
// the client's options.
//
// # Concurrency
//
// A [Store] is safe for concurrent use by goroutines, and any number of Stores in
// any number of processes may use one bucket. Writers of one tenure do not lose
// each other's changes: a commit that loses a race is applied again, on top of the winner's. If two
// of them put the same key, one of the two values remains. If two Stores publish the same key at
// once, one call may fail with [ErrContended].
//
// [docs/internals/s3-layout.md]: https://github.com/fenced-go/fenced/blob/main/docs/internals/s3-layout.md
// [docs/s3.md]: https://github.com/fenced-go/fenced/blob/main/docs/s3.md
package s3compat
