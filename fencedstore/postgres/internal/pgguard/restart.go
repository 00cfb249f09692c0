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

// restart is the state that [Guarder.Restart] saves for guarding the restarted transaction.
type restart struct {
	role         string // the role before the caller's statements were replayed
	madeWritable bool   // makeWritable has lifted READ ONLY, so the guard must restore it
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
	// next has a LOCK TABLE inside a savepoint, and the transaction's modes cannot change there. So
	// do not restart if next also sets a mode. Nor restart a read-only transaction, which could not
	// switch to READ WRITE for its new guard.
	readOnly, err := g.Client.QueryText(ctx, showReadOnly)
	return readOnly == "off" && !next.SetsMode, err
}

// replay runs statements again after a restart. It returns the error that left the transaction
// failed, if any.
func (g *Guarder) replay(ctx context.Context, statements []txguard.Statement) (failure error) {
	for _, st := range statements {
		err := g.Client.Run(ctx, st.SQL, st.Args...)
		if code, _ := pgerr.SQLState(err); err != nil && code == "" {
			return err
		}
		if err == nil || failure == nil { // keep the first error, until a successful ROLLBACK TO clears it
			failure = err
		}
	}
	return failure
}

// makeWritable switches a read-only transaction to READ WRITE, which the guard needs to lock a row.
// It must run before the caller's SET TRANSACTION SNAPSHOT, after which the server refuses the
// switch.
func (g *Guarder) makeWritable(ctx context.Context) error {
	readOnly, err := g.Client.QueryText(ctx, showReadOnly)
	if err != nil || readOnly == "off" {
		return err
	}
	g.restart.madeWritable = true
	return g.run(ctx, setReadWrite)
}

const showRole = "show role"

// asFirstRole makes the guard's statements run as the role that began the transaction. This matters
// after [Guarder.Restart], which replays the caller's SET ROLE before the guard: the new role may
// lack the right to guard.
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
