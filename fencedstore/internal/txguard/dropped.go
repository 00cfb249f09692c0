package txguard

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/fencedstore/internal/storekit"
	"github.com/fenced-go/fenced/internal/lockedcall"
)

const droppedAdvice = "pass the context that the function gets; " +
	"if the lock does not cover this write or its database, use fencedstore.WithoutFences, " +
	"or a handle from sql.Open for a library that takes no context"

var errDropped = storekit.AlsoMatch(
	errors.New("fencedstore: no fence in context, but this write is inside the function of a lock: "+droppedAdvice),
	fencedstore.ErrNoFence)

// CheckUnguarded refuses a write that the function of a lock sends without the lock's context. Call
// it before a statement that no fence guards.
func CheckUnguarded(ctx context.Context, text sqltext.Text) error {
	if !text.MayWrite() || !lockedcall.HasDropped(ctx) {
		return nil
	}
	// Programs often ignore the error of such a write. The stack does not tell which Locker is
	// concerned, so the line goes to the default logger.
	if droppedLines.allow() {
		// The log's handler may write to this database, and even be the caller.
		go slog.Default().WarnContext(ctx, "fencedstore: a write was refused, because it lacks the context of its lock: "+droppedAdvice,
			"stack", string(debug.Stack()))
	}
	return errDropped
}

// checkUnguarded is [CheckUnguarded] for a statement in the transaction. It does nothing if a fence
// guards the transaction, if an outer wrapper does the checks, or if BEGIN had WithoutFences.
func (t *Tracker) checkUnguarded(ctx context.Context, text sqltext.Text) error {
	if t.Active() || t.source == nil || !lockedcall.MayHaveDropped(t.fencedCtx) {
		return nil
	}
	return CheckUnguarded(ctx, text)
}

const linesPerMinute = 10

var droppedLines lineQuota

// lineQuota allows linesPerMinute log lines. It is safe for concurrent use.
type lineQuota struct {
	mu    sync.Mutex
	since time.Time
	used  int
}

func (q *lineQuota) allow() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if time.Since(q.since) >= time.Minute {
		q.since = time.Now()
		q.used = 0
	}
	q.used++
	return q.used <= linesPerMinute
}
