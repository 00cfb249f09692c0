// Package pgguard guards a Postgres transaction of pgx or database/sql, and refuses statements,
// such as COMMIT, that would end the guard.
package pgguard

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// Client sends statements in one transaction.
type Client interface {
	Run(ctx context.Context, sql string, args ...any) error
	// QueryText runs a query and returns its single value as text.
	QueryText(ctx context.Context, sql string, args ...any) (string, error)
}

// PgxClient adapts a pgx.Tx to [Client].
type PgxClient struct{ Tx pgx.Tx }

// Run implements [Client].
func (c PgxClient) Run(ctx context.Context, sql string, args ...any) error {
	_, err := c.Tx.Exec(ctx, sql, args...)
	return err
}

// QueryText implements [Client].
func (c PgxClient) QueryText(ctx context.Context, sql string, args ...any) (text string, err error) {
	err = c.Tx.QueryRow(ctx, sql, args...).Scan(&text)
	return text, err
}

// RunFunc runs one statement in a transaction, like the Run method of a [Client].
type RunFunc func(ctx context.Context, sql string, args ...any) error

// All runs statements in order, until one fails.
func (run RunFunc) All(ctx context.Context, statements ...pgsql.Statement) error {
	for _, st := range statements {
		if err := run(ctx, st.SQL, st.Args...); err != nil {
			return err
		}
	}
	return nil
}

// IdleFunc returns the idle timeout for a transaction, or 0 for no timeout. The lease may be nil.
type IdleFunc func(fencedstore.Lease) time.Duration

// GuardOpen guards a transaction that the application began itself. It fails inside a savepoint,
// because a rollback to the savepoint would drop the guard unnoticed.
func GuardOpen(ctx context.Context, run RunFunc, fs txguard.Fences, idle time.Duration) error {
	return wrapError(ctx, fs, run.All(ctx, pgsql.GuardOutsideSavepoints(fs, idle)...))
}

// Guarder guards one transaction. It implements [txguard.Tx].
type Guarder struct {
	Client Client
	LookUp LookUpFunc
	Idle   IdleFunc
	// ReadOnly says that the caller asked for a read-only transaction. The guard may have to lock a
	// row, which READ ONLY forbids, so the mode is set after the guard.
	ReadOnly bool
	// PlainQuery says that we began the transaction just to guard one query that locks no row. The
	// session's idle timeout does not apply to this transaction.
	PlainQuery bool
	// ForcedReadWrite says that the driver may have sent BEGIN READ WRITE unasked, as lib/pq does.
	// The guard then reapplies default_transaction_read_only, so that we cannot write to a former
	// primary that was made read-only.
	ForcedReadWrite bool

	access    sqltext.Access // bit set of the access modes that the caller's SQL has set, even if since rolled back
	restart   *restart       // the state of the latest Restart, or nil
	isolation string         // the cached isolation level; empty until readIsolation
}

var (
	setReadOnly  = pgsql.Statement{SQL: "set transaction read only"}
	setReadWrite = pgsql.Statement{SQL: "set transaction read write"}
)

// Opening returns the guard's statements, which the caller sends right after BEGIN.
//
// The caller must not send BEGIN READ ONLY, because the guard may have to lock a row. If g.ReadOnly
// is set, the last statement makes the transaction read-only.
func (g *Guarder) Opening(fs txguard.Fences) []pgsql.Statement {
	idle := g.Idle(fs.Lease)
	statements := g.withDefaultAccess(pgsql.Guard(fs, idle))
	if g.PlainQuery {
		// Override the session's idle timeout, which could cut off a slow reader. The session
		// counts as idle once the server has sent the last row, even if the client is still
		// reading.
		statements[0] = pgsql.ThenSetIdle(statements[0], idle)
	}
	if g.ReadOnly {
		statements = append(statements, setReadOnly)
	}
	return statements
}

// NoteAccess implements [txguard.Tx].
func (g *Guarder) NoteAccess(modes sqltext.Access) { g.access |= modes }

// CallerSetReadOnly reports whether the caller may have made the transaction read-only.
func (g *Guarder) CallerSetReadOnly() bool { return g.ReadOnly || g.access&sqltext.ReadOnly != 0 }

// withDefaultAccess makes the guard reapply default_transaction_read_only, which lib/pq overrides
// by sending BEGIN READ WRITE. It is a no-op for drivers that send a plain BEGIN, and if the caller
// chose an access mode.
func (g *Guarder) withDefaultAccess(guard []pgsql.Statement) []pgsql.Statement {
	if g.ForcedReadWrite && !g.ReadOnly && g.access&sqltext.ReadWrite == 0 {
		guard[0] = pgsql.ThenDefaultAccess(guard[0])
	}
	return guard
}

// Guard implements [txguard.Tx].
func (g *Guarder) Guard(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	fs, err := g.guard(ctx, fs, at)
	switch {
	case pgerr.HasCode(err, pgerr.CodeFailedTransaction):
		return txguard.ErrTxFailed
	case errors.Is(err, fencedstore.ErrInvalidArgument):
		return err
	// Avoid a false ErrSavepoint. wrapError turns SQLSTATE 25001 into that error, but only an
	// AtTopLevel guard tests for savepoints. From other guards, 25001 has a different cause.
	case err != nil && at != txguard.AtTopLevel:
		return pgerr.Wrap(ctx, "guard", fs.First(), AsGuardError(fs, err))
	}
	return wrapError(ctx, fs, err)
}

// guard returns the fences that it has sent, to which the server's error refers.
func (g *Guarder) guard(ctx context.Context, fs txguard.Fences, at txguard.Position) (txguard.Fences, error) {
	found, err := g.lookUpRecent(ctx, fs.Recent)
	if err != nil {
		return fs, err
	}
	fs = found.settle(fs)
	switch {
	case fs.None():
	case at == txguard.AtStart:
		err = g.guardAtStart(ctx, fs)
	default:
		err = g.guardLate(ctx, fs, at)
	}
	if g.cannotLockRow(err, at) {
		return fs, &fencedstore.ArgumentError{
			Package: string(pgerr.Package), Name: "transaction", Err: err,
			Reason: fmt.Sprintf("is read-only and %s, so %v cannot join it after a query or a savepoint:"+
				" begin the transaction with the lock's context, or use read committed", g.isolation, fs.First()),
		}
	}
	return fs, g.explainSnapshot(err, fs, at, found)
}

// cannotLockRow reports whether a guard has failed because the caller's READ ONLY can no longer be
// lifted. Except at READ COMMITTED, the guard must lock a row.
func (g *Guarder) cannotLockRow(err error, at txguard.Position) bool {
	if !g.CallerSetReadOnly() || g.isolation == "" || g.isolation == readCommitted {
		return false
	}
	if at == txguard.AtStart {
		return pgerr.HasCode(err, pgerr.CodeActiveTransaction) // of setReadWrite, after a Prepare
	}
	return pgerr.HasCode(err, pgerr.CodeReadOnly)
}

func (g *Guarder) guardAtStart(ctx context.Context, fs txguard.Fences) error {
	readOnly := g.ReadOnly
	if g.restart != nil || g.access != 0 {
		setting, err := g.Client.QueryText(ctx, showReadOnly)
		if err != nil {
			return err
		}
		readOnly = setting == "on"
	}
	guard := pgsql.Guard(fs, g.Idle(fs.Lease))
	if !readOnly {
		guard = g.withDefaultAccess(guard)
	}
	statements, err := g.asFirstRole(ctx, guard)
	if err != nil {
		return err
	}
	if readOnly {
		if err := g.readIsolation(ctx); err != nil {
			return err
		}
		// At READ COMMITTED, the guard works in a read-only transaction. Do not switch to READ
		// WRITE, which would fail if the caller has already prepared a query.
		if g.isolation == readCommitted {
			return g.run(ctx, statements...)
		}
		// At higher isolation levels, the guard locks a row, which needs READ WRITE.
		statements = slices.Insert(statements, 0, setReadWrite)
	}
	if readOnly || (g.restart != nil && g.restart.madeWritable) {
		statements = append(statements, setReadOnly)
	}
	return g.run(ctx, statements...)
}

func (g *Guarder) guardLate(ctx context.Context, fs txguard.Fences, at txguard.Position) error {
	// explainSnapshot needs the isolation level. Read it now, because a failed guard aborts the
	// transaction.
	if err := g.readIsolation(ctx); err != nil {
		return err
	}
	guard := pgsql.GuardOutsideSavepoints
	if at == txguard.InSavepoint {
		guard = pgsql.Guard
	}
	statements, err := g.asFirstRole(ctx, g.withDefaultAccess(guard(fs, g.Idle(fs.Lease))))
	if err != nil {
		return err
	}
	return g.run(ctx, statements...)
}

const (
	readCommitted = "read committed"
	showIsolation = "show transaction_isolation"
	showReadOnly  = "show transaction_read_only"
)

func (g *Guarder) run(ctx context.Context, statements ...pgsql.Statement) error {
	return RunFunc(g.Client.Run).All(ctx, statements...)
}

func wrapError(ctx context.Context, fs txguard.Fences, err error) error {
	switch {
	case err == nil:
		return nil
	case pgerr.HasCode(err, pgerr.CodeActiveTransaction):
		return fmt.Errorf("%w: guard with %v: %w", pgerr.ErrSavepoint, fs.First(), err)
	}
	return pgerr.Wrap(ctx, "guard", fs.First(), AsGuardError(fs, err))
}

// IsCallerPrepareError reports whether pgx failed to prepare or encode one of the caller's
// statements in a batch. pgx returns such an error as the batch's first result, so it could be
// mistaken for a failed guard.
func IsCallerPrepareError(err error) bool {
	early, ok := errors.AsType[pgx.ErrPreprocessingBatch](err)
	return ok && !pgsql.CallsGuard(early.SQL())
}

// AsGuardError converts an error from guarding fs. If the server refused one of the fences, the
// result names that fence.
func AsGuardError(fs txguard.Fences, err error) error {
	return pgerr.AsFenceError(refusedFence(fs, err), pgerr.AsSetupError(err))
}

// refusedFence returns the fence that the server names in err, or else the first one.
func refusedFence(fs txguard.Fences, err error) fencedstore.Fence {
	resource := pgerr.Constraint(err)
	for _, f := range fs.All {
		if pgsql.EncodeResource(f.Resource) == resource {
			return f
		}
	}
	return fs.First()
}
