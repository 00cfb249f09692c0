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
	"github.com/fenced-go/fenced/internal/panics"
)

const (
	// pollInterval is the pause between two looks at a claim that waits. Transactions that are
	// shorter are never evicted.
	pollInterval = 50 * time.Millisecond
	// cancelGrace is how long a claim whose context has ended tries to withdraw its statement, and
	// giveUpGrace is the same for one that has given up. After that, its outcome is unknown.
	cancelGrace = 500 * time.Millisecond
	giveUpGrace = 2 * time.Second
)

// watch acts, through a second connection, on the statement of a claim while that waits for the
// mark. It evicts older holders, or withdraws the statement: the server's own lock timeout counts
// whole seconds, and cannot be set for one statement on MySQL.
type watch struct {
	*claim
	connID int64 // on which the statement runs

	waited     bool  // the statement has lasted until a look
	connectErr error // why a look had no connection
	withdrawn  bool  // KILL QUERY was sent
	fatal      error // why the claim must not go on
}

// exec sends the claim's statement on conn, and watches it until it ends.
func (w *watch) exec(ctx context.Context, conn *conn, statement string) (changed int64, err error) {
	// Closing the connection would leave the statement queued, to commit later. The watch withdraws it.
	sendCtx, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	stop := w.start(ctx, abandon)
	defer stop()
	return conn.exec(sendCtx, w.sqlComment()+statement)
}

// start watches until stop is called. It calls abandon if the statement cannot be withdrawn. A
// panic in a look also abandons the statement, and continues in stop.
func (w *watch) start(ctx context.Context, abandon func()) (stop func()) {
	pending, finish := context.WithCancel(context.WithoutCancel(ctx))
	overdue := time.AfterFunc(max(time.Until(w.GiveUpAt), 0)+giveUpGrace, abandon)
	stopAbandon := context.AfterFunc(ctx, func() {
		if sleep(pending, cancelGrace) {
			abandon()
		}
	})
	done := make(chan struct{})
	var relay panics.Relay
	timer := time.AfterFunc(pollInterval, func() {
		defer close(done)
		defer abandon() // without a panic, the statement has ended by then
		defer relay.Catch()
		for w.poll(ctx, pending); sleep(pending, pollInterval); {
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

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// poll does what is due. ctx is the claim's, and pending ends with its statement. After an error
// the next look tries again.
func (w *watch) poll(ctx, pending context.Context) {
	w.waited = true
	now := time.Now()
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
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveUpGrace) // a cancelled query closes its connection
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
	if over || w.fatal != nil || (crowded && blocked) { // other claims need the connection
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

// withdraw interrupts the claim's statement. It first looks for its text: behind a load balancer,
// the ID may be that of a stranger on another server.
func (w *watch) withdraw(ctx context.Context, conn *conn, processes []process) {
	if slices.ContainsFunc(processes, func(p process) bool { return p.PID == w.connID && strings.Contains(p.statement, w.sqlComment()) }) {
		w.withdrawn = true
		_, _ = conn.exec(ctx, fmt.Sprintf("KILL QUERY %d", w.connID))
	}
}

// evict ends the connections in the claim's way, and reports whether there were any.
func (w *watch) evict(ctx context.Context, conn *conn) bool {
	f := w.fence
	if txguard.OutlivesOlderLock(f) {
		w.fatal = pkg.Invalid("resource", "was locked and released inside a transaction that is still open, and that blocks this claim:"+
			" take the lock before beginning the transaction, or hold all locks with DoMany")
		return false
	}
	fresh := slices.DeleteFunc(slices.Clone(w.busy.PIDs), func(id int64) bool { return slices.Contains(w.eviction.PIDs, id) }) // others still roll back
	killed, err := conn.kill(ctx, f.Resource, fresh, func() (bool, error) {
		older, err := conn.readMark(ctx, conn, f.Resource)
		if err != nil || older.id >= f.ID { // the guards are a newer holder's, or this one's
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

// noteEvictError keeps err, which may be nil, and logs the first one of a claim.
func (w *watch) noteEvictError(ctx context.Context, err error) {
	if err != nil && w.busy.EvictErr == nil {
		w.store.opts.logger().WarnContext(ctx, "mysql: cannot evict an older holder", slog.Any("fence", w.fence), slog.Any("err", err))
	}
	w.busy.EvictErr = cmp.Or(err, w.busy.EvictErr)
}

// reportEviction tells of the evictions of the last attempt.
func (c *claim) reportEviction(ctx context.Context) {
	e := c.eviction
	c.eviction = Eviction{}
	if len(e.PIDs) == 0 {
		return
	}
	e.Fence = c.fence
	fencedstore.ReportEviction(ctx, e.Fence, len(e.PIDs))
	if hooks := c.store.opts.Hooks; hooks != nil && hooks.Evicted != nil {
		hooks.Evicted(ctx, e)
	}
}
