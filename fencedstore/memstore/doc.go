// Package memstore keeps fenced values in memory. It is the reference implementation of
// [fencedstore.Store]. Use it in tests and examples, or read it to learn how a store works.
//
// In this example, the store refuses a holder that was paused:
//
//  1. Holder A claims fence 41, begins a transaction with [Store.InTx], and reads a key. Then A is
//     paused.
//  2. Holder B claims fence 42. The claim returns at once. B reads and writes the same key.
//  3. A continues and writes the key. A's InTx returns a *fencedstore.StaleError, and the store
//     keeps no write of that transaction.
//
// # Guarantees
//
// The store follows every rule of package fencedstore, and passes the tests of package storetest. A
// transaction of [Store.InTx] is atomic over several keys, and is serializable.
//
// A claim does not wait for open transactions. A transaction collects its writes in memory. At its
// end, the transaction checks the fence again and applies all writes in one step. So the
// transactions of older holders cannot commit after a claim. A transaction that never ends does not
// block a successor.
//
// # Testing a repository
//
// The store keeps keys and values, and runs no SQL. To test a job whose repository uses Postgres,
// let the job call the repository through an interface. Then write a second implementation of that
// interface, which uses this package.
//
// To create test data, claim any fence and write with that fence. Any resource name will do,
// because a key does not belong to a resource. To test an unknown outcome, let the repository
// write, and then return a *fencedstore.UnknownOutcomeError.
//
// # What it does not do
//
// The data exists in one process, and is lost when that process ends. The store is not made for
// speed or for many keys, because all calls share one mutex.
//
// # Errors
//
// The store returns the errors of package fencedstore, and also [ErrInvalidKey], [ErrConflict] and
// [ErrTxDone]. A call whose context is done has no effect. With errors.Is, the call's error matches
// both ctx.Err() and fencedstore.Cause(ctx). The function [fencedstore.Cause] is fenced's variant
// of context.Cause, and returns the reason why the context has ended.
//
// # Concurrency
//
// A [Store] is safe for concurrent use. [Store.Handle] returns a second Store with the same data,
// and you may use both Stores concurrently. Use a [Tx] from one goroutine only.
package memstore
