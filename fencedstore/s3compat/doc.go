// Package s3compat fences objects on any S3-compatible store.
//
// A fence ID in an object's metadata, checked with If-Match, does not fence: an ETag is a
// hash of the bytes, so that a stale request still matches after a newer holder has
// written equal bytes, touched the metadata, or made a key and deleted it again. Here
// each resource has one register, an object with the fence and a random write ID in its
// bytes. It is changed only by small conditional PUTs, and never deleted.
//
// Small values live in the register itself. Larger ones are uploaded to names
// that are used once, in parts when they are large, and become visible when the
// register refers to them. So values are not stored under their own names. docs/s3.md is the
// manual, and docs/s3-layout.md describes all that is stored.
//
// # Guarantees
//
// When Claim has returned nil, no commit of an older fence succeeds any more, and
// what is read from then on stays until the holder itself changes it. A refused
// call changes nothing that anybody can see. A [Store.Update] of several keys is
// one step. This needs three things of a store, and [Open] tests them: PUT with
// If-None-Match: *, PUT with If-Match, and reads that show what was written.
//
// A lost reply is not mistaken for a refusal. The SDK does not repeat conditional writes,
// since the effect of the first would make the store refuse the second. If the answer to
// a write is lost or inconclusive, the same request is sent again until some write has
// changed the ETag. From then on no copy of it can succeed, and the write IDs in the
// register, the current one and the 64 before it, tell whether one did. Data that fits
// one request is not repeated by the SDK either: it is sent again under another name,
// whatever the client's Retryer says.
//
// # What it does not do
//
// It protects only against writers that use this package. Restrict the credentials
// of holders so that they cannot bypass it: on AWS a bucket policy can demand
// s3:if-match or s3:if-none-match for the registers, see docs/s3.md.
//
// The unit of atomicity is one resource; two of them are two registers. Commits to a resource
// run one after another, and concurrent calls of one Store share them. Beyond some hundred keys
// the entries move to a tree of immutable pages, which a Store caches. A page that a commit
// replaces is garbage until a GC.
//
// A store that loses a register, or brings an older one back, loses the fence with
// it. A [Store] that has seen a newer register returns [ErrRegisterGone]. The claim
// of a new process cannot detect it, and a Store that has seen 65,536 other registers since
// may have forgotten this one. [Store.GC] then refuses to remove the values that the register
// has forgotten, and [Store.Repair] finds them. A store whose conditional writes are atomic only
// most of the time, or only on one of its front ends, passes the probe: run package
// storetest against it.
//
// A ranged read is checked by position and size. Only values that are inline, or read from end
// to end, are compared with their checksum; so is, once, a value of up to 64 MiB whose ETag has
// changed. Every write carries a digest, so that the store refuses one that was damaged.
//
// # Errors
//
// Every error that is not about an argument is an *[Error] with bucket, key and fence,
// around one of package fencedstore, one of this package, or the SDK's own:
// *[fencedstore.StaleError], *[fencedstore.FenceReusedError] and
// *[fencedstore.NotClaimedError] are refusals. [fencedstore.ErrUnknownOutcome] says that
// the write may have taken effect, or may still do so until the next claim or commit by
// any holder; data uploaded for it stays. Any other error says that nothing has happened.
//
// An object counts as absent only if the store answers NoSuchKey. A 404 without
// that code is taken for a proxy's: the request is repeated, and if the 404
// remains it is returned as an ordinary error. Credentials that fail before
// anything is sent are no unknown outcome.
//
// # Stores
//
// The probe finds out for each endpoint and bucket what is supported; nothing is
// decided by the vendor's name. Versioned buckets work, but not on Ceph 16; expire old
// versions of registers by a lifecycle rule, and never the current one.
// On a store with eventual reads across regions, ask for strong ones in the
// client's options.
//
// # Concurrency
//
// A [Store] is safe for concurrent use by goroutines, and any number of Stores in
// any number of processes may use one bucket. Writers of one tenure do not lose
// each other's changes: a commit that finds another one there is applied on top of
// it. If two of them put the same key, one of the two values remains.
package s3compat
