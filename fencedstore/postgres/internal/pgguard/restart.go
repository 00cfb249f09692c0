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

// Restart implements [txguard.Tx]. The guard is a query, so it takes the transaction's snapshot. If
// the caller's next statement has to precede the snapshot, Restart rolls back and begins again.
// There are two such statements:
//   - SET TRANSACTION, which the server refuses after the first query.
//   - LOCK TABLE at REPEATABLE READ or SERIALIZABLE. The old snapshot would hide whatever other
//     transactions commit during the wait for the lock.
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
	// LOCK TABLE normally needs a restart, so that it runs before the snapshot is taken. But here a
	// savepoint is open. The restart would recreate it, and Postgres refuses mode changes inside a
	// savepoint. So skip the restart if the mode would have to change:
	//   - The caller's SQL has a SET TRANSACTION.
	//   - The transaction is read-only, and the new guard would need READ WRITE.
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

// asFirstRole makes the guard's statements run as the role that began the transaction. After
// [Guarder.Restart], the caller's SET ROLE has already been replayed, and the new role may lack
// EXECUTE on fencedstore.guard.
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
