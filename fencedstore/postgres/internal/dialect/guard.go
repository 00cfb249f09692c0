// Package dialect is the Postgres side of txguard and sqlwrap: it guards a transaction of any
// client, and refuses statements that would end the guard.
package dialect

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// ExecFunc runs a statement in a transaction.
type ExecFunc func(ctx context.Context, sql string, args ...any) error

// PgxExec returns the ExecFunc of tx.
func PgxExec(tx pgx.Tx) ExecFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.Exec(ctx, sql, args...)
		return err
	}
}

// SQLExec returns the ExecFunc of tx.
func SQLExec(tx *sql.Tx) ExecFunc {
	return func(ctx context.Context, sql string, args ...any) error {
		_, err := tx.ExecContext(ctx, sql, args...)
		return err
	}
}

func (exec ExecFunc) all(ctx context.Context, statements []pgsql.Statement) error {
	for _, st := range statements {
		if err := exec(ctx, st.SQL, st.Args...); err != nil {
			return err
		}
	}
	return nil
}

// Guarder guards one transaction. It implements [txguard.Tx].
type Guarder struct {
	Exec ExecFunc
	// Idle is the transaction's idle timeout, or 0 for none.
	Idle time.Duration
	// ReadOnly says that the caller wants a read-only transaction. Above read committed the guard
	// locks a row, so the transaction must begin writable, and becomes read-only after the guard.
	ReadOnly bool
}

// Opening returns the statements that follow BEGIN.
func (g *Guarder) Opening(fs txguard.Fences) []pgsql.Statement {
	statements := pgsql.Guard(fs, g.Idle)
	if g.ReadOnly {
		statements = append(statements, pgsql.Statement{SQL: "set transaction read only"})
	}
	return statements
}

// Guard implements [txguard.Tx].
func (g *Guarder) Guard(ctx context.Context, fs txguard.Fences) error {
	return g.run(ctx, fs, pgsql.GuardOutsideSavepoints(fs, g.Idle))
}

// Restart implements [txguard.Tx]. It begins anew with set ahead of the guard, because after a
// query the server accepts only the isolation level that the transaction already has.
func (g *Guarder) Restart(ctx context.Context, set string, fs txguard.Fences) error {
	statements := []pgsql.Statement{{SQL: "rollback and chain"}, {SQL: set}, {SQL: "set transaction read write"}}
	return g.run(ctx, fs, append(statements, g.Opening(fs)...))
}

func (g *Guarder) run(ctx context.Context, fs txguard.Fences, statements []pgsql.Statement) error {
	switch err := g.Exec.all(ctx, statements); {
	case err == nil:
		return nil
	case pgerr.HasCode(err, pgerr.CodeActiveTransaction):
		return fmt.Errorf("%w: guard with %v: %w", pgerr.ErrSavepoint, fs.First(), err)
	default:
		return pgerr.Wrap(ctx, "guard", fs.First(), AsGuardError(fs, err))
	}
}

// AsGuardError converts err of the guard of fs. A refusal names the fence that the server refused.
func AsGuardError(fs txguard.Fences, err error) error {
	resource := pgerr.Constraint(err)
	err = pgerr.AsSetupError(err)
	for _, f := range fs.All {
		if pgsql.EncodeResource(f.Resource) == resource {
			return pgerr.AsFenceError(f, err)
		}
	}
	return pgerr.AsFenceError(fs.First(), err)
}
