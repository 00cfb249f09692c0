// Package pgerr has the errors of package postgres, and turns the errors of servers and drivers
// into them.
package pgerr

import (
	"errors"
	"fmt"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/guard"
)

// Package begins the text of every error.
const Package guard.Package = "postgres"

// Package postgres exports and documents these errors.
var (
	ErrBusy          = errors.New("postgres: an older transaction did not end")
	ErrInProgress    = errors.New("postgres: another transaction is at work on this key")
	ErrJobDone       = errors.New("postgres: the job is done")
	ErrLockTableFull = errors.New("postgres: the server's lock table is full: raise max_locks_per_transaction, or guard fewer fences at a time")
	ErrNotReplicated = errors.New("postgres: the commit's wait for a standby was cancelled")
	ErrNumbering     = errors.New("postgres: fences are not numbered by a clock")
	ErrPoolExhausted = errors.New("postgres: no free connection for the claim: acquire locks before beginning transactions," +
		" or give claims their own pool (Options.ClaimDB, or another sql.DB for NewSQL)")
	ErrReadOnly  = errors.New("postgres: the session is read-only")
	ErrRights    = errors.New("postgres: rights missing")
	ErrSavepoint = errors.New("postgres: a guard inside a savepoint would be lost with it")
	ErrSchema    = errors.New("postgres: schema missing or too old")
)

var (
	// ErrNilTx is the cause of a call with a nil transaction.
	ErrNilTx = errors.New("the transaction is nil")
	// ErrSuppressed is the cause of a write that a trigger or a rule of the table prevented.
	ErrSuppressed = errors.New("the database left the row as it was")
)

// BusyError is an [ErrBusy].
type BusyError struct {
	// Fence is the one that was not claimed.
	Fence fencedstore.Fence
	// PIDs are the server processes that were in the way just after the timeout, the
	// oldest transaction first. It is empty when they had gone by then.
	PIDs []int32
	// Prepared are the names of transactions that were in the way after PREPARE
	// TRANSACTION. They belong to no process any more: Store.Evict does not end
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

// UnfencedError is a [fencedstore.ErrNoFence] from the server: a statement would
// have changed a protected table, but its transaction showed no fence of the
// resource.
type UnfencedError struct {
	// Resource is what the table or the row is fenced by, written as the table of
	// fences has it. For a TRUNCATE of a table of ProtectBy, whose rows belong to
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

// The oldest schemas, by the number of their migration. Newer schemas stay compatible.
const (
	// BaseSchema has claims and guards.
	BaseSchema = 4
	// TakeoverSchema has eviction and group claims.
	TakeoverSchema = 5
	// InspectSchema has the function marks.
	InspectSchema = 6
	// ExemptInsertsSchema has the function protect_by_except_inserts.
	ExemptInsertsSchema = 7
)

// SchemaError is an [ErrSchema].
type SchemaError struct {
	// Have is the schema's version, 0 when there is none or it is not known, and Want
	// the oldest that will do.
	Have, Want int

	absent bool // the database is known to have no schema fencedstore
}

// NoSchema returns the error for a database that is known to have no schema fencedstore.
func NoSchema(want int) *SchemaError { return &SchemaError{Want: want, absent: true} }

func (e *SchemaError) Error() string {
	is := fmt.Sprintf("has version %d, older than %d", e.Have, e.Want)
	switch {
	case e.absent:
		is = "is not installed"
	case e.Have == 0:
		is = "is missing or too old"
	}
	return "postgres: schema fencedstore " + is + ": run migrate.Up or `fenced migrate up`"
}

// Is makes errors.Is(e, ErrSchema) true.
func (e *SchemaError) Is(target error) bool { return target == ErrSchema }

// RightsError is an [ErrRights].
type RightsError struct {
	// Role is who is connected, quoted as SQL wants it.
	Role string
	// Missing are the rights to grant, such as "USAGE ON SCHEMA fencedstore".
	Missing []string
}

func (e *RightsError) Error() string {
	var b strings.Builder
	b.WriteString("postgres: rights missing: run")
	for _, right := range e.Missing {
		fmt.Fprintf(&b, " GRANT %s TO %s;", right, e.Role)
	}
	return b.String()
}

// Is makes errors.Is(e, ErrRights) true.
func (e *RightsError) Is(target error) bool { return target == ErrRights }
