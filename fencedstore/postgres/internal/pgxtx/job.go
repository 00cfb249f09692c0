package pgxtx

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgguard"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/lockedcall"
	"github.com/fenced-go/fenced/internal/refusals"
)

// JobDB is the DB of RunOnce or of a Queue.
type JobDB struct {
	Runner *Runner
	// IsRepo says that Runner.DB guards its calls by itself.
	IsRepo bool
}

// JobGuard guards one call of RunOnce or a Queue with the locks of the call's context. These calls
// need no lock, so a JobGuard often has no fence, and then sends nothing.
type JobGuard struct {
	runner *Runner
	fences txguard.Fences
	began  bridge.Moment
	passed bool // the server has accepted the fences in the latest batch
}

// NewGuard returns the guard for a call with ctx, and the context with which to make that call. Every
// such call writes, so the lock of the calling function adopts it. NewGuard fails if a fence is
// malformed or spent.
func (db JobDB) NewGuard(ctx context.Context) (context.Context, *JobGuard, error) {
	ctx = lockedcall.Adopt(ctx)
	g := &JobGuard{runner: db.Runner, began: bridge.Now()}
	if !db.IsRepo {
		g.fences = db.Runner.Database.Beside(ctx)
	}
	return ctx, g, db.Runner.checkCall(ctx, "guard", g.fences)
}

// Queue adds the guard's statements to b. Queue the call's own statements afterwards.
func (g *JobGuard) Queue(b *pgx.Batch) {
	if g.fences.None() {
		return
	}
	g.passed = false
	pgxconn.Queue(b, pgsql.Guard(g.fences, 0)...) // the call sets its own idle timeout
	b.QueuedQueries[b.Len()-1].Exec(func(pgconn.CommandTag) error {
		g.passed = true
		return nil
	})
}

// Failure takes the result of sending the batch. If the guard has failed, and the batch certainly
// had no effect, Failure returns the error for the caller. Otherwise it returns nil.
func (g *JobGuard) Failure(ctx context.Context, err error) error {
	switch {
	case isRefusedByRepo(ctx, err):
		return err
	case err == nil, g.fences.None(), g.passed:
		return nil
	case pgguard.IsCallerPrepareError(err), !pgerr.NotCommitted(err, true):
		return nil
	case refusals.Is(err): // a Repo inside the application's wrapper has already reported the refusal
		return err
	}
	return pgerr.Wrap(ctx, "guard", g.fences.First(), pgguard.AsGuardError(g.fences, err))
}

// isRefusedByRepo reports whether err is a mistake that a Repo has found before it sent the batch. Once
// ctx has ended, err could have such a class from the cancellation's cause.
func isRefusedByRepo(ctx context.Context, err error) bool {
	isMistake := errors.Is(err, fencedstore.ErrNoFence) || errors.Is(err, fencedstore.ErrInvalidArgument)
	return isMistake && ctx.Err() == nil
}

// Run calls fn, if not nil, and then commits or rolls back tx as [Runner.InTx] does. The caller
// must have begun tx on conn with the guard's statements, and tagged tx with pgsql.MarkTx, so that
// Run can detect a stray COMMIT in fn.
func (g *JobGuard) Run(ctx context.Context, conn *pgxconn.Conn, tx pgx.Tx, wrap WrapCommitFunc, fn func(tx pgx.Tx) error) (committed bool, err error) {
	if fn == nil {
		fn = func(pgx.Tx) error { return nil }
	}
	t := g.track(ctx, conn, tx)
	t.isJob = true
	t.wrapCommit = wrap
	err = t.run(ctx, fn)
	return t.committed(), err
}

func (g *JobGuard) track(ctx context.Context, conn *pgxconn.Conn, tx pgx.Tx) *transaction {
	// If tx comes from a Repo, reuse its state. Otherwise Run would not notice when a failed guard
	// rolls tx back.
	if root, ok := tx.(*rootTx); ok {
		return root.state
	}
	r := g.runner
	t := r.track(ctx, conn, tx, g.began, g.fences, r.guarder(ctx), r.Database.SourceBeside(g.fences))
	t.ownsConn = false
	t.tracker.DisableRestart() // a restart would undo the record of the job
	return t
}
