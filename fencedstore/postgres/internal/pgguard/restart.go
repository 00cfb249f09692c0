package pgguard

import (
	"context"
	"slices"
	"strings"

	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
)

// restart is what a [Guarder] needs to guard a transaction again after it has begun anew.
type restart struct {
	role         string // before the caller's statements
	madeWritable bool   // it is to be read-only again after the guard
}

// Restart implements [txguard.Tx]. A restart is needed because the guard's query takes the
// transaction's snapshot. From then on the server refuses to change the transaction's modes, and
// reads after a table lock miss the commits that the lock waited for.
func (g *Guarder) Restart(ctx context.Context, next sqltext.Prologue, replay []txguard.Statement, inSavepoint bool) (restarted bool, err error) {
	if needed, err := g.needsRestart(ctx, next, inSavepoint); pgerr.HasCode(err, pgerr.CodeFailedTransaction) {
		return false, nil
	} else if !needed || err != nil {
		return false, err
	}
	g.restart = &restart{}
	g.isolation = ""
	if err := g.Client.Run(ctx, "rollback and chain"); err != nil {
		return false, err
	}
	if g.restart.role, err = g.Client.QueryText(ctx, showRole); err != nil {
		return false, err
	}
	if err := g.replay(ctx, replay); err != nil {
		return false, err
	}
	if next.SetsMode && strings.Contains(strings.ToLower(next.SQL), "snapshot") {
		return true, g.makeWritable(ctx)
	}
	return true, nil
}

func (g *Guarder) needsRestart(ctx context.Context, next sqltext.Prologue, inSavepoint bool) (bool, error) {
	isolation, err := g.Client.QueryText(ctx, showIsolation)
	locksLate := next.Locks && keepsSnapshot(isolation)
	if err != nil || !inSavepoint || !locksLate {
		return !inSavepoint && (next.SetsMode || locksLate), err
	}
	// A savepoint fixes the modes, and a read-only transaction could not be guarded again.
	readOnly, err := g.Client.QueryText(ctx, showReadOnly)
	return readOnly == "off" && !next.SetsMode, err
}

// replay returns the error that has left the transaction failed, if any.
func (g *Guarder) replay(ctx context.Context, statements []txguard.Statement) (failure error) {
	for _, st := range statements {
		err := g.Client.Run(ctx, st.SQL, st.Args...)
		if code, _ := pgerr.SQLState(err); err != nil && code == "" {
			return err
		}
		if err == nil || failure == nil { // only a rollback to a savepoint succeeds after a failure
			failure = err
		}
	}
	return failure
}

// makeWritable precedes the import of a snapshot, after which the server would refuse it.
func (g *Guarder) makeWritable(ctx context.Context) error {
	readOnly, err := g.Client.QueryText(ctx, showReadOnly)
	if err != nil || readOnly == "off" {
		return err
	}
	g.restart.madeWritable = true
	return g.run(ctx, setReadWrite)
}

const showRole = "show role"

// asFirstRole makes a guard run as the role that began the transaction, if a restart has put the
// caller's SET ROLE first. The other role may have no right to guard.
func (g *Guarder) asFirstRole(ctx context.Context, statements []pgsql.Statement) ([]pgsql.Statement, error) {
	if g.restart == nil {
		return statements, nil
	}
	role, err := g.Client.QueryText(ctx, showRole)
	if err != nil || role == g.restart.role {
		return statements, err
	}
	return slices.Concat([]pgsql.Statement{pgsql.SetRole(g.restart.role)}, statements, []pgsql.Statement{pgsql.SetRole(role)}), nil
}

// Run implements [txguard.Tx].
func (g *Guarder) Run(ctx context.Context, sql string) error { return g.Client.Run(ctx, sql) }
