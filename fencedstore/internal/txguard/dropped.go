package txguard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/sqltext"
	"github.com/fenced-go/fenced/internal/lockedcall"
	"github.com/fenced-go/fenced/internal/refusals"
)

// This file handles a write that the function of a lock sends without the lock's context. The lock
// adopts that write: the write's context gets the function's fences.

// Adopt returns the context with which to guard text, outside a transaction.
func Adopt(ctx context.Context, text sqltext.Text) context.Context {
	if !text.MayWrite() {
		return ctx
	}
	return lockedcall.Adopt(ctx)
}

// Adopt returns the context with which to guard text in the transaction. No lock adopts the write if
// an outer wrapper chooses the fences, or if BEGIN had fencedstore.WithoutFences.
func (t *Tracker) Adopt(ctx context.Context, text sqltext.Text) context.Context {
	if t.source == nil || (!t.Active() && !lockedcall.MayAdopt(t.fencedCtx)) {
		return ctx
	}
	return Adopt(ctx, text)
}

// ErrSetUp is matched by each store's ErrSchema and ErrRights.
var ErrSetUp = errors.New("the database cannot run a guard")

var errAdopted = errors.New("this write has no fence in its context, so the lock of the calling function guards it: " +
	"if it needs no lock, send it with fencedstore.WithoutFences")

// ExplainAdopted adds the remedy to err, if a lock has adopted the write of ctx and err is the refusal
// of that write. It also logs the refusal, because programs often ignore the error of such a write.
func ExplainAdopted(ctx context.Context, err error) error {
	if err == nil || !lockedcall.IsAdopted(ctx) || errors.Is(err, errAdopted) {
		return err
	}
	cannotGuard := errors.Is(err, fencedstore.ErrInvalidArgument) || errors.Is(err, ErrSetUp)
	isSpent := errors.Is(err, fencedstore.ErrUnknownOutcome)
	if !cannotGuard && !isSpent && !refusals.Is(err) {
		return err
	}
	err = fmt.Errorf("%w; %w", err, errAdopted)
	if cannotGuard { // after a stale write, this advice would remove the guard that has just worked
		err = fmt.Errorf("%w, or give a library that takes no context a handle from sql.Open", err)
	}
	// A leader's term and a service's request have no logger, so the line goes to the default one.
	if droppedLines.allow() {
		// The log's handler may write to this database, and even be the caller.
		logCtx := fencedstore.WithoutFences(context.WithoutCancel(ctx))
		go slog.Default().WarnContext(logCtx, "fencedstore: a write without the context of its lock was refused",
			"err", err.Error(), "stack", string(debug.Stack()))
	}
	return err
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
