package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// The SQLSTATEs of the SQL functions. Class ZF belongs to no standard, so that
// code that repeats a transaction on 40001 leaves them alone.
const (
	codeStale      = "ZF001"
	codeReused     = "ZF002"
	codeNotClaimed = "ZF003"
	codeNoFence    = "ZF004"
	codeIsolation  = "ZF005"
	codeNumbering  = "ZF006"

	codeSerialization     = "40001"
	codeCompletionUnknown = "40003"
	codeActiveTransaction = "25001"
	codeReadOnly          = "25006"
	codeUnsupported       = "0A000"
	codeIdleTimeout       = "25P03"
	codePrivilege         = "42501"
	codeOutOfMemory       = "53200"
	codeLockTimeout       = "55P03"
	codeCancelled         = "57014" // also by statement_timeout
	codeNoFunction        = "42883"
	codeNoSchema          = "3F000"
)

// ErrBusy says that a claim gave up waiting: a guarded transaction of an older
// holder did not end. Nothing was claimed. Facts: *[BusyError].
var ErrBusy = errors.New("postgres: an older transaction did not end")

// BusyError is an [ErrBusy].
type BusyError struct {
	// Fence is the one that was not claimed.
	Fence fencedstore.Fence
	// PIDs are the server processes that were in the way just after the timeout, the
	// oldest transaction first. It is empty when they had gone by then.
	PIDs []int32
	// Prepared are the names of transactions that were in the way after PREPARE
	// TRANSACTION. They belong to no process any more: [Store.Evict] does not end
	// them, ROLLBACK PREPARED does.
	Prepared []string
	// Err is the server's error.
	Err error
	// EvictErr is the [ErrRights] or [ErrSchema] that kept the claim from evicting, or nil.
	EvictErr error
}

func (e *BusyError) Error() string {
	text := fmt.Sprintf("postgres: claim of %v: older guarded transactions did not end, server processes %v", e.Fence, e.PIDs)
	if len(e.Prepared) > 0 {
		text += fmt.Sprintf(", prepared transactions %q", e.Prepared)
	}
	if e.EvictErr != nil {
		text += "; cannot evict: " + e.EvictErr.Error()
	}
	return text
}

// Is makes errors.Is(e, ErrBusy) true.
func (e *BusyError) Is(target error) bool { return target == ErrBusy }

// Unwrap returns the server's error.
func (e *BusyError) Unwrap() error { return e.Err }

// ErrLockTableFull says that the server had no room for another lock. Each guarded fence takes a
// slot in a table that all sessions share. The call had no effect, and may be repeated when other
// transactions have ended.
var ErrLockTableFull = errors.New("postgres: the server's lock table is full: raise max_locks_per_transaction, or guard fewer fences at a time")

// UnfencedError is a [fencedstore.ErrNoFence] from the server: a statement would
// have changed a protected table, but its transaction showed no fence of the
// resource. See [Protect].
type UnfencedError struct {
	// Resource is what the table or the row is fenced by, written as the table of
	// fences has it. For a TRUNCATE of a table of [ProtectBy], whose rows belong to
	// different resources, it is the prefix and a *.
	Resource string
	// Err is the server's error. It names the table.
	Err error
}

func (e *UnfencedError) Error() string {
	if e.Resource == "" { // a row in row mode
		return fmt.Sprintf("postgres: no fence was shown: %v", e.Err)
	}
	return fmt.Sprintf("postgres: no fence for %q was shown: %v", e.Resource, e.Err)
}

// Is makes errors.Is(e, fencedstore.ErrNoFence) true.
func (e *UnfencedError) Is(target error) bool { return target == fencedstore.ErrNoFence }

// Unwrap returns the server's error.
func (e *UnfencedError) Unwrap() error { return e.Err }

// CallbackError says that a batch or transaction was committed, and then a callback of
// it, or reading its result, failed. Repeating the call would do its work twice.
type CallbackError struct {
	// Err is what the callback returned.
	Err error
}

func (e *CallbackError) Error() string {
	return "postgres: the work was committed, but a callback failed: " + e.Err.Error()
}

// Unwrap returns what the callback returned.
func (e *CallbackError) Unwrap() error { return e.Err }

// refusal is a verdict of the contract with the server's error behind it.
type refusal struct{ verdict, cause error }

func (e *refusal) Error() string   { return e.verdict.Error() }
func (e *refusal) Unwrap() []error { return []error{e.verdict, e.cause} }

// How a call makes its error. First, by the statement that failed: refused if it compares
// the call's fence, unready if it only calls our schema, unfenced if it is the caller's.
// Then, by its effect: failed if there was certainly none, outcome if there may have been
// one. Calls without a fence have call.failed and call.settled for the second step.

// refused converts err of a statement that compares f with the newest fence: a claim, a
// guard, or a write in row mode. A refusal of f becomes the error of package fencedstore.
//
// It is not for statements after a guard: until the transaction ends f is the newest
// fence, so they can only be refused for another one. Their errors stay the server's,
// because a caller that stops on ErrStale would give up a lock that is fine.
func refused(f fencedstore.Fence, err error) error {
	code, detail := sqlState(err)
	mark, _ := fencedstore.ParseID(detail) // 0, not known, if it is no fence ID
	switch code {
	case codeStale:
		return &refusal{&fencedstore.StaleError{Fence: f, Newest: mark}, err}
	case codeReused:
		return &refusal{&fencedstore.FenceReusedError{Fence: f}, err}
	case codeNotClaimed:
		return &refusal{&fencedstore.NotClaimedError{Fence: f, Newest: mark}, err}
	}
	return err
}

// unready converts err of a statement that only calls a function of the schema. If the
// schema, the function or a right is missing, it becomes an ErrSchema or ErrRights.
func unready(err error) error {
	switch code, _ := sqlState(err); code {
	case codeNoSchema: // the server's text adds nothing: %.0w wraps its error without printing it
		return fmt.Errorf("%w%.0w", &SchemaError{Want: schemaVersion, absent: true}, err)
	case codeNoFunction:
		return fmt.Errorf("%w (%w)", &SchemaError{Want: schemaVersion}, err)
	case codePrivilege:
		return fmt.Errorf("%w: %w", ErrRights, err)
	}
	return err
}

// unfenced converts err of any statement. If a protected table was shown no fence, it
// becomes an *UnfencedError, unless it is an ErrNoFence already.
func unfenced(err error) error {
	if code, resource := sqlState(err); code == codeNoFence && !errors.Is(err, fencedstore.ErrNoFence) {
		return &refusal{&UnfencedError{Resource: resource, Err: err}, err}
	}
	return err
}

// asLockTableError makes err an ErrLockTableFull if that is its cause. Only the hint tells it
// from other shortages of memory, and names the setting in every language.
func asLockTableError(err error) error {
	if hasCode(err, codeOutOfMemory) && strings.Contains(hint(err), "max_locks_per_transaction") && !errors.Is(err, ErrLockTableFull) {
		return fmt.Errorf("%w: %w", ErrLockTableFull, err)
	}
	return err
}

// failed wraps err of a call that certainly had no effect.
func failed(ctx context.Context, op string, f fencedstore.Fence, err error) error {
	if r, ok := errors.AsType[*refusal](unfenced(err)); ok {
		return observed(ctx, op, r)
	}
	return fmt.Errorf("postgres: %s with %v: %w", op, f, withCause(ctx, asLockTableError(err)))
}

// outcome wraps err of a call that may have had an effect. Unless sent is
// true, an error that is not the server's comes from before anything was sent.
func outcome(ctx context.Context, op string, f fencedstore.Fence, err error, sent bool) error {
	switch {
	case err == nil:
		return nil
	case notDone(err, sent):
		return failed(ctx, op, f, err)
	}
	return observed(ctx, op, &fencedstore.UnknownOutcomeError{Op: op, Fence: f, Err: withCause(ctx, err)})
}

// observed reports the error of a write to the observers, and returns it.
func observed(ctx context.Context, op string, err error) error {
	if op == "claim" {
		return err
	}
	return fencedstore.ReportWrite(ctx, err)
}

// call makes the errors of calls without a fence, as failed and outcome do for the
// others.
type call struct {
	ctx  context.Context
	what string
}

// failed wraps err of a call that had no effect.
func (c call) failed(err error) error {
	return fmt.Errorf("postgres: %s: %w", c.what, withCause(c.ctx, unfenced(err)))
}

// settled wraps err of a commit. sent says that it may have had an effect.
func (c call) settled(sent bool, err error) error {
	switch {
	case err == nil:
		return nil
	case !sent || notDone(err, true):
		return c.failed(err)
	}
	return c.failed(fencedstore.ReportWrite(c.ctx, &fencedstore.UnknownOutcomeError{Op: "commit", Err: err}))
}

// notDone reports whether nothing was committed after err; sent is that of outcome.
func notDone(err error, sent bool) bool {
	if errors.Is(err, ErrNotReplicated) {
		return false
	}
	if code, _ := sqlState(err); code != "" {
		return !endedSession(err) && code != codeCompletionUnknown && (!sent || !lostServer(code))
	}
	var before pgx.ErrPreprocessingBatch
	var connect *pgconn.ConnectError
	return !sent || errors.As(err, &before) || errors.As(err, &connect) ||
		errors.Is(err, pgx.ErrTxCommitRollback) || pgconn.SafeToRetry(err)
}

// lostServer reports whether the error may be a pooler's, about a server that has gone.
// Only a server goes on with the session afterwards.
func lostServer(code string) bool { return strings.HasPrefix(code, "08") }

// live returns nil while a call may begin under ctx.
func live(ctx context.Context) error {
	if ctx == nil {
		return invalid("ctx", "is nil")
	}
	return ctx.Err()
}

// withCause adds why ctx ended, when it did and err does not say so.
func withCause(ctx context.Context, err error) error {
	if ctx == nil {
		return err
	}
	cause := fencedstore.Cause(ctx)
	if cause == nil || errors.Is(err, cause) {
		return err
	}
	return fmt.Errorf("%w (%w)", err, cause)
}
