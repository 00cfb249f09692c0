package postgres

import (
	"context"
	"errors"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// ErrBusy says that a claim gave up waiting: a guarded transaction of an older holder did not
// end. Nothing was claimed. For details, use [errors.As] with *[BusyError].
var ErrBusy = pgerr.ErrBusy

// BusyError is an [ErrBusy]. It has these fields:
//
//	Fence    fencedstore.Fence // the fence that was not claimed
//	PIDs     []int32           // the server processes in the way, oldest transaction first; may be empty
//	Prepared []string          // prepared transactions in the way, which only ROLLBACK PREPARED ends
//	Err      error             // the server's error
//	EvictErr error             // the ErrRights or ErrSchema that kept the claim from evicting, or nil
type BusyError = pgerr.BusyError

// ErrPoolExhausted says that a claim's context ended while all connections were in use.
// Nothing was sent. If their users wait for locks, the claim needs a pool of its own.
var ErrPoolExhausted = pgerr.ErrPoolExhausted

// ErrLockTableFull says that the server had no room for another lock. Each guarded fence takes a
// slot in a table that all sessions share. The call had no effect, and may be repeated when other
// transactions have ended.
var ErrLockTableFull = pgerr.ErrLockTableFull

// ErrSavepoint says that [Guard] was called inside a savepoint: a rollback to the savepoint would
// drop the guard unnoticed. Guard the transaction before its first savepoint. The wrappers guard
// again after a rollback. They return ErrSavepoint only for a savepoint that they have not seen,
// and for a ROLLBACK TO that is sent together with other statements.
var ErrSavepoint = pgerr.ErrSavepoint

// ErrNotReplicated says that a commit's wait for a synchronous standby was cancelled:
// this server has committed, but a failover may lose the transaction. It is the cause of
// an ErrUnknownOutcome, on connections that [WatchReplication] prepared.
var ErrNotReplicated = pgerr.ErrNotReplicated

// What [Store.Check] can find; the other methods return these errors as well. For details, use
// [errors.As] with *[SchemaError] and *[RightsError].
var (
	// ErrSchema says that the schema is missing or older than this code.
	ErrSchema = pgerr.ErrSchema
	// ErrRights says that the role lacks a right. Only Check, CheckEviction and Evict return a
	// *RightsError, and only if a GRANT would help.
	ErrRights = pgerr.ErrRights
	// ErrReadOnly says that the session cannot write: the server is a standby,
	// or default_transaction_read_only is on. Nothing was done, and a pool reconnects.
	ErrReadOnly = pgerr.ErrReadOnly
)

// SchemaError is an [ErrSchema]. It has these fields:
//
//	Have int // the schema's version; 0 if there is no schema, or its version is not known
//	Want int // the oldest version that will do
type SchemaError = pgerr.SchemaError

// RightsError is an [ErrRights]. It has these fields:
//
//	Role    string   // who needs the rights, quoted for SQL
//	Missing []string // the rights to grant, such as "USAGE ON SCHEMA fencedstore"
type RightsError = pgerr.RightsError

// UnfencedError is a [fencedstore.ErrNoFence] from the server: a statement would have changed a
// protected table, but its transaction showed no fence of the resource. See [Protect]. It has
// these fields:
//
//	Resource string // as the table of fences has it; the prefix and a * for a TRUNCATE under ProtectBy
//	Err      error  // the server's error, which names the table
type UnfencedError = pgerr.UnfencedError

// CallbackError says that a batch or transaction was committed, and then a callback, or reading a
// result, failed. Repeating the call would do its work twice. Its field Err is the callback's error.
type CallbackError = pgerr.CallbackError

// FencesError says that a list of fences cannot be guarded together. It matches
// [fencedstore.ErrInvalidFence]: nothing was sent.
type FencesError struct {
	// Resource is the one that is named twice; "" when the list is empty.
	Resource string
	// Reason says what is wrong.
	Reason string
}

func (e *FencesError) Error() string { return "postgres: invalid fences: " + e.Reason }

// Unwrap returns the same as a *[fencedstore.InvalidFenceError].
func (e *FencesError) Unwrap() error {
	reason := "is named twice"
	if e.Resource == "" {
		reason = "is not named"
	}
	return &fencedstore.InvalidFenceError{Field: "Resource", Reason: reason}
}

// CommitOutcome classifies an error of COMMIT where the caller ends the transaction:
// after [Guard] and [GuardSQL], with any of their drivers or an ORM above them. An error
// that may hide a commit becomes an [fencedstore.ErrUnknownOutcome]. Any other is
// returned as it is, and nothing was committed; nil stays nil.
//
// Give it the error of Commit, or what an ORM returns from a transaction whose function
// returned nil. An error from before COMMIT would look like an unknown outcome.
func CommitOutcome(err error) error {
	if err == nil || errors.Is(err, fencedstore.ErrUnknownOutcome) || pgerr.CommitRolledBack(err) {
		return err
	}
	return fencedstore.ReportWrite(context.Background(), &fencedstore.UnknownOutcomeError{Op: "commit", Err: err})
}
