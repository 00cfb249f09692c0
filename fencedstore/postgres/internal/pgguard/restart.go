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

// restart records what [Guarder.Restart] did when it rolled back and began again. The next guard
// needs this state.
type restart struct {
	role         string // the role before the caller's statements were replayed
	madeWritable bool   // makeWritable has lifted READ ONLY, so the guard must restore it
}

// Restart implements [txguard.Tx]. Some statements must run before a transaction's first query, but
// our guard is itself a query. If the caller sends one of these statements, Restart rolls back and
// begins again, so that the guard can run after it:
//   - SET TRANSACTION, which the server refuses after the first query.
//   - LOCK TABLE at REPEATABLE READ or SERIALIZABLE. The first query takes the snapshot, so the
//     caller would miss whatever others commit while it waits for the table lock.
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
	// The caller is sending LOCK TABLE inside a savepoint, where Postgres refuses to change the
	// transaction's mode. Restart only if nobody will need a change:
	//   - Our guard would need one in a read-only transaction, to switch to READ WRITE.
	//   - The caller would need one if its SQL also has a SET TRANSACTION.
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
		// Keep the first error. In a failed transaction only ROLLBACK TO can succeed, so a later
		// success means that the transaction has recovered.
		if err == nil || failure == nil {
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

// asFirstRole makes the guard's statements run as the role that began the transaction.
//
// This matters after [Guarder.Restart], which replays the caller's statements before the guard
// runs. They may include a SET ROLE to a role that is not allowed to call fencedstore.guard.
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
