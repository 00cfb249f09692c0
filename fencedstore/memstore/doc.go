// Package memstore keeps fenced values in memory: the reference
// implementation of [fencedstore.Store], for tests, examples and reading.
//
//	holder A, fence 41         mark                     holder B, fence 42
//	Claim ───────────────────▶ 41
//	InTx: begin, read a
//	~ paused ~                 42 ◀──────────────────── Claim returns at once
//	                                                    InTx: read a, write a
//	write a, end of fn ──────▶ *StaleError, nothing of it is kept
//
// # Guarantees
//
// The store keeps the whole contract, and package storetest runs against it. [Store.InTx] is all or
// nothing over several keys, and serializable.
//
// A claim does not wait. A transaction collects its writes and takes effect in one step
// at its end, where the fence is checked again. So after a claim older transactions can
// no longer commit, and one that is stuck for ever blocks no successor.
//
// # Testing a repository
//
// The store keeps keys and values, and runs no SQL. To test a job whose repository is on Postgres,
// put an interface between the job and the repository, and implement it on this package too. To
// seed data, claim any fence and write with it; keys belong to no resource. To test an unknown
// outcome, have the repository return an *UnknownOutcomeError after it has written.
//
// # What it does not do
//
// It lives in one process and ends with it. It is not made for speed or for
// many keys: one lock guards everything.
//
// # Errors
//
// The errors are those of package fencedstore, plus [ErrInvalidKey], [ErrConflict] and [ErrTxDone].
// A call whose context is done has no effect, and its error matches both ctx.Err and
// [fencedstore.Cause].
//
// # Concurrency
//
// A [Store] is safe for concurrent use, and so are several handles on one
// state. A [Tx] belongs to one goroutine.
package memstore
