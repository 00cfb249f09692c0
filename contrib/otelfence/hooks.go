package otelfence

import (
	"cmp"
	"context"
	"time"

	"go.opentelemetry.io/otel/attribute"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// Hooks returns the value for a Locker's Options.Hooks. To run your own hooks as well, pass them as
// the argument; otherwise pass nil.
func (t *Telemetry) Hooks(own *fencedlock.Hooks) *fencedlock.Hooks {
	next := *cmp.Or(own, &fencedlock.Hooks{})
	h := next
	h.Acquiring = func(ctx context.Context, resource string) context.Context {
		if next.Acquiring != nil {
			ctx = cmp.Or(next.Acquiring(ctx, resource), ctx)
		}
		return context.WithValue(ctx, lockKey{t}, &lockState{began: time.Now()})
	}
	h.Waiting = chainWait(t.onWaiting, next.Waiting)
	h.Blocked = chainWait(t.onBlocked, next.Blocked)
	h.Claimed = func(ctx context.Context, f fencedstore.Fence, store int, took time.Duration) {
		t.startLockSpan(ctx, "fenced.claim", took, f, attribute.Int("fenced.store", store)).End()
		if next.Claimed != nil {
			next.Claimed(ctx, f, store, took)
		}
	}
	h.Working = func(ctx, parent context.Context) context.Context {
		parent = t.onWorking(ctx, parent)
		if next.Working != nil {
			return cmp.Or(next.Working(ctx, parent), parent)
		}
		return parent
	}
	h.Lost = func(ctx context.Context, err *fencedlock.LostError) {
		t.onLost(ctx, err)
		if next.Lost != nil {
			next.Lost(ctx, err)
		}
	}
	h.Answered = func(ctx context.Context, resource string) {
		t.lastEvents.record(eventKey{event: "answered", group: t.groupOf(resource)})
		if next.Answered != nil {
			next.Answered(ctx, resource)
		}
	}
	h.JobScheduled = func(ctx context.Context, resource string, job fencedlock.Job) (done func()) {
		var nextDone func()
		if next.JobScheduled != nil {
			nextDone = next.JobScheduled(ctx, resource, job)
		}
		return chainDone(t.jobs.add(jobKey{resource, job}), nextDone)
	}
	h.JobSucceeded = func(ctx context.Context, resource string, job fencedlock.Job, due, at time.Time) {
		t.jobs.recordSuccess(jobKey{resource, job}, due, at)
		if next.JobSucceeded != nil {
			next.JobSucceeded(ctx, resource, job, due, at)
		}
	}
	h.Interrupted = chain(t.onInterrupted, next.Interrupted)
	h.Worked = chain(t.onWorked, next.Worked)
	h.Acquired = chain(t.onAcquired, next.Acquired)
	h.AcquireFailed = chain(t.onAcquireFailed, next.AcquireFailed)
	h.Released = chain(func(ctx context.Context, f fencedstore.Fence, _ time.Duration) { t.recordHoldEnd(ctx, f, nil) }, next.Released)
	h.Healed = chain(func(ctx context.Context, f fencedstore.Fence, _ int64) { t.count(ctx, t.healed, 1, f.Resource) }, next.Healed)
	h.RenewFailed = chain(func(ctx context.Context, f fencedstore.Fence, _ error) {
		t.count(ctx, t.renewalFailures, 1, f.Resource)
	}, next.RenewFailed)
	h.RequestFailed = chain(func(ctx context.Context, resource string, _ error) {
		t.count(ctx, t.requestFailures, 1, resource)
	}, next.RequestFailed)
	return &h
}

func chain[A, B any](first, next func(context.Context, A, B)) func(context.Context, A, B) {
	if next == nil {
		return first
	}
	return func(ctx context.Context, a A, b B) {
		first(ctx, a, b)
		next(ctx, a, b)
	}
}

func chainWait[A any](first, next func(context.Context, A) func()) func(context.Context, A) func() {
	if next == nil {
		return first
	}
	return func(ctx context.Context, a A) func() {
		// Call the user's hook (next) before ours. In the other order, a panic in their hook would
		// leave this wait in our gauges forever.
		nextDone := next(ctx, a)
		return chainDone(first(ctx, a), nextDone)
	}
}

func chainDone(first, next func()) func() {
	return func() {
		first()
		if next != nil {
			next()
		}
	}
}

func (t *Telemetry) onWaiting(ctx context.Context, w fencedlock.Wait) (done func()) {
	if k := t.lockOf(ctx); k != nil {
		k.wait = w
	}
	endWait := t.waits.begin(t.phaseOf(w), time.Now())
	if w.Size > 1 {
		return endWait
	}
	endBlock := t.blockers.begin(t.phaseOf(w), time.Now())
	return func() { endWait(); endBlock() }
}

// onBlocked updates the wait.age gauge when a multi-lock acquire has to wait for a lock. The gauge
// shows the age of the whole acquire, labeled with that lock's group.
func (t *Telemetry) onBlocked(ctx context.Context, _ string) (done func()) {
	if k := t.lockOf(ctx); k != nil && k.wait.Size > 1 {
		return t.blockers.begin(t.phaseOf(k.wait), k.began)
	}
	return func() {}
}

func (t *Telemetry) onInterrupted(ctx context.Context, _ string, pending time.Duration) {
	if k := t.lockOf(ctx); k != nil {
		k.interrupted = true
		k.pending = pending
	}
}

func (t *Telemetry) onAcquired(ctx context.Context, f fencedstore.Fence, a fencedlock.Acquisition) {
	t.stalls.reset(t.groupOf(f.Resource))
	t.held.Add(ctx, 1, t.labels(f.Resource))
	t.recordWait(ctx, f, a.Waited, "acquired", nil)
	if k := t.lockOf(ctx); k != nil {
		t.beginHold(ctx, k, f)
	}
}

// recordWait records the duration of a finished wait, and creates a backdated span for it.
//
// We cannot start the span when the wait begins. If an acquire of three locks fails, the
// AcquireFailed hook runs for only one, so the other two spans would never get a result.
func (t *Telemetry) recordWait(ctx context.Context, f fencedstore.Fence, took time.Duration, outcome string, err error) {
	attrs := append(errorType(err), outcomeKey.String(outcome))
	if isStandby(t.waitOf(ctx)) {
		attrs = append(attrs, electionKey.Bool(true))
	}
	t.waitTime.Record(ctx, took.Seconds(), t.labels(f.Resource, attrs...))
	// Always trace a failed wait. Successful waits use startLockSpan, which traces only the first
	// maxTracedLocks locks of a multi-lock acquire.
	start := t.startSpan
	if outcome == "acquired" {
		start = t.startLockSpan
	}
	endSpan(start(ctx, "fenced.wait", took, f, outcomeKey.String(outcome)), err)
}

func (t *Telemetry) onLost(ctx context.Context, err *fencedlock.LostError) {
	if err.Reason == fencedlock.HeldTooLong && t.lockOf(ctx).meantToExpire() {
		t.recordHoldEnd(ctx, err.Fence, nil)
		return
	}
	t.count(ctx, t.losses, 1, err.Fence.Resource, cmp.Or(lossReasons[err.Reason], reasonKey.String("other")))
	t.recordHoldEnd(ctx, err.Fence, err)
}

func (t *Telemetry) recordHoldEnd(ctx context.Context, f fencedstore.Fence, err error) {
	span, held := t.lockOf(ctx).endHold()
	if span == nil {
		span = t.startLockSpan(ctx, holdSpan, 0, f)
	}
	t.held.Add(ctx, -1, t.labels(f.Resource))
	t.holdTime.Record(ctx, held.Seconds(), t.labels(f.Resource, errorType(err)...))
	endSpan(span, err)
}
