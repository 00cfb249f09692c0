package mysql

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/internal/claimpool"
	"github.com/fenced-go/fenced/fencedstore/internal/txguard"
	"github.com/fenced-go/fenced/internal/bridge"
	"github.com/fenced-go/fenced/internal/panics"
	"github.com/fenced-go/fenced/internal/retry"
)

const (
	// pollInterval is how often a blocked claim checks whether to evict or to give up. The first
	// check also comes after this delay, so a claim never evicts sooner, even with a smaller
	// EvictAfter.
	pollInterval = 50 * time.Millisecond
	// cancelGrace is how long KILL QUERY gets to stop a blocked claim whose context has ended.
	// After that, the claim closes its connection and reports an unknown outcome.
	cancelGrace = 500 * time.Millisecond
	// giveUpGrace is how long KILL QUERY gets to stop a blocked claim that has reached its maximum
	// wait.
	giveUpGrace = 2 * time.Second
)

// watch supervises a claim's statement while it waits for a row lock. It uses a second connection
// to:
//   - evict the older holder, once EvictAt has passed
//   - cancel the statement with KILL QUERY, when the claim gives up
type watch struct {
	*claim
	connID int64 // ID of the connection that runs the statement

	waited     bool  // the statement was still running at the first poll
	connectErr error // the first error from getting the second connection
	withdrawn  bool  // KILL QUERY was sent
	fatal      error // why the claim must not go on
}

// exec runs the claim's statement on conn. If the statement blocks, a background goroutine evicts
// the older holder or cancels the statement.
func (w *watch) exec(ctx context.Context, conn *conn, statement string) (changed int64, err error) {
	// Detach from ctx. On cancellation the driver only closes the connection, and the statement
	// could stay queued and commit later. The watch sends KILL QUERY instead.
	sendCtx, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	stop := w.start(ctx, abandon)
	defer stop()
	return conn.exec(sendCtx, w.sqlComment()+statement)
}

// start runs poll periodically in the background until stop is called. stop re-raises any panic
// from poll. The abandon callback must close the claim's connection.
func (w *watch) start(ctx context.Context, abandon func()) (stop func()) {
	pending, finish := context.WithCancel(context.WithoutCancel(ctx))
	// As a last resort, close the connection if KILL QUERY does not stop the statement in time.
	overdue := time.AfterFunc(max(time.Until(w.GiveUpAt), 0)+giveUpGrace, abandon)
	stopAbandon := context.AfterFunc(ctx, func() {
		if retry.Wait(pending, cancelGrace) {
			abandon()
		}
	})
	done := make(chan struct{})
	var relay panics.Relay
	timer := time.AfterFunc(pollInterval, func() {
		defer close(done)
		defer abandon() // if poll panics, stop the claim from waiting for its row lock
		defer relay.Catch()
		for w.poll(ctx, pending); retry.Wait(pending, pollInterval); {
			w.poll(ctx, pending)
		}
	})
	return func() {
		overdue.Stop()
		stopAbandon()
		finish()
		if !timer.Stop() {
			<-done
		}
		relay.Raise()
	}
}

// poll evicts older holders or interrupts the blocked statement, if either is due. If it fails, the
// next poll retries.
//
// It takes two contexts: ctx is the claim's, and pending is canceled when the claim's statement
// returns.
func (w *watch) poll(ctx, pending context.Context) {
	w.waited = true
	now := time.Now()
	// We enforce the deadline ourselves. The server's lock timeout counts only whole seconds, and
	// MySQL cannot set it per statement.
	over := ctx.Err() != nil || !now.Before(w.GiveUpAt)
	evict := ctx.Err() == nil && w.Evicts() && !now.Before(w.EvictAt)
	crowded := w.store.claims.waiting.Load() > 0
	if !over && !evict && !crowded {
		return
	}
	conn, err := w.store.connectWatcher(pending)
	if err != nil {
		w.connectErr = cmp.Or(w.connectErr, err)
		return
	}
	defer conn.release()
	// Ignore the claim's cancellation, because a canceled query closes its connection.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveUpGrace)
	defer cancel()
	processes, err := conn.processes(ctx)
	if err == nil {
		w.busy.PIDs, err = conn.guardIDs(ctx, processes, w.fence.Resource)
	}
	if evict {
		w.noteEvictError(ctx, err)
	}
	blocked := len(w.busy.PIDs) > 0
	if evict && blocked && w.evict(ctx, conn) {
		return
	}
	// Interrupt the claim's statement in three cases:
	//   - The claim has timed out or was canceled.
	//   - The claim has hit a fatal error.
	//   - The claim is blocked while other claims wait for a connection. It gives up its own
	//     connection, and retries from the back of the queue.
	if over || w.fatal != nil || (crowded && blocked) {
		w.withdraw(ctx, conn, processes)
	}
}

func (s *SQLStore) connectWatcher(ctx context.Context) (*conn, error) {
	select {
	case s.watchMu <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	return s.connectWithPermit(ctx, claimpool.GroupLane, func() { <-s.watchMu })
}

// withdraw interrupts the claim's statement with KILL QUERY, but only if the process list shows the
// statement. Behind a load balancer, conn may reach another server, where the same ID is an
// unrelated connection.
func (w *watch) withdraw(ctx context.Context, conn *conn, processes []process) {
	if slices.ContainsFunc(processes, func(p process) bool { return p.PID == w.connID && strings.Contains(p.statement, w.sqlComment()) }) {
		w.withdrawn = true
		_, _ = conn.exec(ctx, fmt.Sprintf("KILL QUERY %d", w.connID))
	}
}

// evict kills the connections that block the claim, and reports whether it killed any.
func (w *watch) evict(ctx context.Context, conn *conn) bool {
	f := w.fence
	if txguard.OutlivesOlderLock(f) {
		w.fatal = pkg.Invalid("resource", "was locked and released inside a transaction that is still open, and that blocks this claim:"+
			" take the lock before beginning the transaction, or hold all locks with DoMany")
		return false
	}
	// Skip connections that were already killed. They stay listed while they roll back.
	fresh := slices.DeleteFunc(slices.Clone(w.busy.PIDs), func(id int64) bool { return slices.Contains(w.eviction.PIDs, id) })
	killed, err := conn.kill(ctx, f.Resource, fresh, func() (bool, error) {
		older, err := conn.readMark(ctx, conn, f.Resource)
		if err != nil || older.id >= f.ID { // evict only holders with an older fence than ours
			return false, err
		}
		w.eviction.OlderID = older.id
		return w.Evicts() && (older.ageMicros >= w.MinAge.Microseconds() || time.Since(w.Began) >= w.MinAge), nil
	})
	w.eviction.PIDs = append(w.eviction.PIDs, killed...)
	if len(killed) > 0 {
		w.busy.RollingBack = true
		w.store.opts.logger().WarnContext(ctx, "mysql: evicted an older holder", slog.Any("fence", f), slog.Int64("older", w.eviction.OlderID), slog.Any("pids", killed))
	}
	w.noteEvictError(ctx, err)
	return len(killed) > 0
}

// noteEvictError records a non-nil err for the BusyError. It logs only the claim's first such
// error.
func (w *watch) noteEvictError(ctx context.Context, err error) {
	if err != nil && w.busy.EvictErr == nil {
		w.store.opts.logger().WarnContext(ctx, "mysql: cannot evict an older holder", slog.Any("fence", w.fence), slog.Any("err", err))
	}
	w.busy.EvictErr = cmp.Or(err, w.busy.EvictErr)
}

// reportEviction notifies observers and Hooks.Evicted if the last attempt killed any connections.
func (c *claim) reportEviction(ctx context.Context) {
	e := c.eviction
	c.eviction = Eviction{}
	if len(e.PIDs) == 0 {
		return
	}
	e.Fence = bridge.CloneFence(c.fence) // a hook may keep the fence after the claim has returned
	fencedstore.ReportEviction(ctx, e.Fence, len(e.PIDs))
	if hooks := c.store.opts.Hooks; hooks != nil && hooks.Evicted != nil {
		hooks.Evicted(ctx, e)
	}
}
