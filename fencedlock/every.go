package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"runtime/debug"
	"slices"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/deadline"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/shorten"
)

const (
	maxPeriod = 366 * 24 * time.Hour
	// pausesPerPeriod limits the pause after a failed run to this fraction of the period. A daily
	// job that always fails then runs about 40 times on each replica.
	pausesPerPeriod = 30
	// rememberSuccess is how long Redis keeps the time of a job's last success after its record.
	rememberSuccess = 40 * 24 * time.Hour
)

// Job names a periodic job of [Locker.Every], and says when it is due. Calls share their successes
// if their resources and all fields of their Jobs are equal.
type Job struct {
	// Name tells the jobs of one resource apart. It has 1 to MaxLabel bytes of printable text.
	Name string
	// Period is from a second to 366 days. Periods are counted in UTC: a day begins at midnight,
	// and a week on Monday.
	Period time.Duration
	// Offset delays the start of each period, for example to 2:00 UTC. It is 0, or from 1 ms to
	// less than Period.
	Offset time.Duration
}

func (j Job) validate() error {
	switch {
	case j.Name == "":
		return invalid("Job.Name", "is empty")
	case j.Period < time.Second || j.Period > maxPeriod:
		return invalid("Job.Period", fmt.Sprintf("is %v, it must be from 1s to 366 days", j.Period))
	case j.Offset != 0 && (j.Offset < time.Millisecond || j.Offset >= j.Period):
		return invalid("Job.Offset", fmt.Sprintf("is %v, it must be 0, or from 1ms to less than the Period of %v", j.Offset, j.Period))
	}
	return checkLabel("Job.Name", j.Name)
}

// Every runs a periodic job on one of the replicas that call it, until ctx ends. A run can be
// repeated, so fn must skip work that is done. After an error, a panic, a hang, a crash, a shutdown
// or a lost lock, any replica tries again. Even a success is repeated if Redis loses its record.
//
// In each period, Every calls fn as [Locker.Do] does, until one run has succeeded. A new job begins
// with the current period. due is the start of the period, in UTC. A run has succeeded if fn returns nil
// before its context ends, and no store has refused its fence. Between runs, resource is free.
//
// # Failures
//
// A replica pauses for about a second after a failed run, and twice as long after each further one,
// up to a 30th of the period. During the next period, each replica tries once more, but only until
// that period's first run, so due does not go back. Older periods are not made up, so let fn do all
// that is due. Failed runs and skipped periods are logged, by default to slog.Default. [Hooks] report
// the successes.
//
// MaxHold ends a run that hangs. If neither opts nor the Locker sets it, it is the period, or a minute
// if that is longer. If fn then ignores its context, only other replicas can go on. MaxWait is
// ignored, and KeepFor is refused.
//
// # Errors
//
// Every never returns nil. When ctx ends, it waits for fn, and returns an error that matches ctx.Err.
// It returns earlier only with [ErrInvalidArgument], [ErrReentrant] or [ErrClosed], which never come
// from fn. It logs every end but a cancellation.
func (l *Locker) Every(ctx context.Context, resource string, job Job, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence, due time.Time) error) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	s := &schedule{locker: l, resource: resource, job: job, opts: *cmp.Or(opts, &AcquireOptions{}), fn: fn}
	// A wait has a limit only so that a holder that never leaves is logged.
	s.opts.MaxWait = max(job.Period, time.Minute)
	s.opts.MaxHold = cmp.Or(s.opts.MaxHold, l.opts.MaxHold, s.opts.MaxWait)
	err := s.validate(ctx)
	if err == nil {
		err = s.repeat(ctx)
	}
	if !errors.Is(ctx.Err(), context.Canceled) { // "go locker.Every(...)" drops the error
		s.logger().WarnContext(ctx, "fencedlock: a periodic job has stopped for good", "err", err)
	}
	return err
}

// schedule is the state of one call of Every.
type schedule struct {
	locker   *Locker
	resource string
	job      Job
	opts     AcquireOptions
	fn       func(context.Context, fencedstore.Fence, time.Time) error

	due        time.Time // the start of the oldest period that may still need a run
	failedRuns int       // in that period
	setbacks   int       // that period's attempts that have failed before a run, as in an outage
	hasResumed bool
	unreported *jobSuccess // waits for the release of the lock, because a hook may call the Locker
}

// jobSuccess has the arguments of Hooks.JobSucceeded.
type jobSuccess struct{ due, at time.Time }

// recordKind names the two records that a period gets in Redis. A record is a lock that nobody releases.
type recordKind string

const (
	recordBegun recordKind = "begun"
	recordDone  recordKind = "done"
)

func (s *schedule) validate(ctx context.Context) error {
	switch {
	case s.fn == nil:
		return invalid("fn", "is nil")
	case s.opts.KeepFor != 0:
		return invalid("AcquireOptions.KeepFor", "is not for Every, which records each success itself")
	}
	// Check the options now, because the first acquire may be a period away.
	_, err := s.locker.newAcquisition(ctx, []string{s.resource}, &s.opts, waitForPeriod)
	return cmp.Or(s.job.validate(), err)
}

func (s *schedule) repeat(ctx context.Context) error {
	if h := s.locker.opts.Hooks.JobScheduled; h != nil {
		if done := h(context.WithoutCancel(ctx), s.resource, s.job); done != nil {
			defer done()
		}
	}
	s.due = s.periodAt(s.now())
	for ctx.Err() == nil {
		var pause time.Duration
		k, err := s.lockIfDue(ctx)
		switch {
		case k != nil:
			pause = s.runUnder(ctx, k)
		case err == nil || ctx.Err() != nil:
			pause = min(s.until(s.due), time.Minute) // the clock may be set meanwhile
		case errors.Is(err, ErrInvalidArgument), errors.Is(err, ErrReentrant), errors.Is(err, ErrClosed):
			return notRun(ctx, err)
		default:
			pause = s.afterSetback(ctx, err)
		}
		s.reportSuccess(ctx)
		if err := s.locker.sleep(ctx, pause); err != nil {
			return joinErrors("every", s.resource, err)
		}
	}
	return joinErrors("every", s.resource, contextError(ctx))
}

// lockIfDue returns the resource's lock if the period s.due needs a run, and otherwise nil.
func (s *schedule) lockIfDue(ctx context.Context) (lock *Lock, _ error) {
	if err := s.resume(ctx); err != nil {
		return nil, err
	}
	if isDue, err := s.advance(ctx); !isDue {
		return nil, err
	}
	s.reportSuccess(ctx) // now, because the run may crash this process
	k, err := s.locker.acquireOne(ctx, s.resource, &s.opts, waitForPeriod)
	if err != nil {
		return nil, err
	}
	defer func() {
		if lock == nil {
			k.usage.claimed.Store(false) // avoids the warning "the lock guarded no write"
			_ = k.Release(ctx)           // the Locker repeats a release that fails
		}
	}()
	// During the wait, another replica may have succeeded, or a new period may have begun.
	if isDue, err := s.advance(ctx); !isDue {
		return nil, err
	}
	if err := s.writeRecord(ctx, recordBegun); err != nil {
		return nil, err
	}
	return k, nil
}

// resume goes back to the job's last success, once. If no replica has been running since, nobody else
// would notice the missed periods.
func (s *schedule) resume(ctx context.Context) error {
	if s.hasResumed {
		return nil
	}
	_, last, err := s.readRecord(ctx, recordDone, s.due)
	s.hasResumed = err == nil
	if last.IsZero() || last.After(s.now()) {
		return err
	}
	s.unreported = &jobSuccess{at: last}
	due := s.periodAt(last)
	if s.until(due) <= -2*s.job.Period { // the record of that period may have expired
		due = due.Add(s.job.Period)
	}
	if due.Before(s.due) {
		s.moveTo(due)
	}
	return nil
}

// advance moves s.due past the periods that have succeeded or may no longer run, and reports whether
// s.due then needs a run.
func (s *schedule) advance(ctx context.Context) (isDue bool, _ error) {
	current := s.periodAt(s.now())
	previous := current.Add(-s.job.Period)
	if s.due.Sub(current) > 2*s.job.Period { // a smaller step back is waited out
		s.logger().WarnContext(ctx, "fencedlock: the clock was set back, so a periodic job may repeat periods", "from", current, "until", s.due)
		s.moveTo(current)
	}
	for !s.due.After(current) {
		isDone, last, err := s.readRecord(ctx, recordDone, s.due)
		switch {
		case err != nil:
			return false, err
		case isDone:
			s.unreported = &jobSuccess{s.due, last}
			s.moveTo(s.end())
		case s.due.Equal(current):
			return true, nil
		case s.due.Before(previous):
			s.skip(ctx, previous)
		default: // a late run must not overwrite the work of the current period
			isOvertaken, _, err := s.readRecord(ctx, recordBegun, current)
			if !isOvertaken {
				return err == nil, err
			}
			s.skip(ctx, current)
		}
	}
	return false, nil
}

func (s *schedule) skip(ctx context.Context, until time.Time) {
	s.logger().WarnContext(ctx, "fencedlock: this replica has skipped periods", "from", s.due, "until", until)
	s.moveTo(until)
}

func (s *schedule) moveTo(due time.Time) {
	s.due = due
	s.failedRuns = 0
	s.setbacks = 0
}

// runUnder runs the job for s.due, and releases k. It returns the pause before the next attempt.
func (s *schedule) runUnder(ctx context.Context, k *Lock) time.Duration {
	isLate := s.until(s.end()) <= 0
	result := k.work(ctx, func(ctx context.Context, _ fencedstore.Fence) error { return s.run(ctx, k) })
	switch {
	case result.work == nil:
		s.unreported = &jobSuccess{s.due, s.now()}
	case isLate || ctx.Err() != nil:
		s.logger().WarnContext(ctx, "fencedlock: this replica has given up a period", "due", s.due, "err", result.err(ctx))
	default:
		s.failedRuns++
		return s.backOff(ctx, s.logger(), s.failedRuns, s.job.Period/pausesPerPeriod, result.err(ctx))
	}
	s.moveTo(s.end())
	return 0
}

// afterSetback returns the pause after an attempt that has failed before its run. The pause stays
// short, so that the job runs soon after an outage.
func (s *schedule) afterSetback(ctx context.Context, err error) time.Duration {
	logger := s.logger()
	if errors.Is(err, ErrUnavailable) {
		logger = s.locker.outageLogger().With("resource", s.resource, "job", s.job.Name)
	}
	s.setbacks++
	return s.backOff(ctx, logger, s.setbacks, min(s.job.Period/pausesPerPeriod, reportOutageEvery), notRun(ctx, err))
}

// backOff logs err, and returns the pause after the given number of failures.
func (s *schedule) backOff(ctx context.Context, logger *slog.Logger, failures int, limit time.Duration, err error) time.Duration {
	pause := retry.Exponential(time.Second, max(limit, time.Second), failures-1)
	pause = pause*3/4 + retry.Jitter(pause/2) // jobs that one stall has ended must not restart together
	if left := s.until(s.end()); left > 0 {
		pause = min(pause, left) // the next period must begin on time
	}
	logger.WarnContext(ctx, "fencedlock: a periodic job is not finished, trying again", "due", s.due, "pause", pause, "err", err)
	return pause
}

// run calls the job's function, and records a success before another replica can get the lock.
func (s *schedule) run(ctx context.Context, k *Lock) (err error) {
	defer func() {
		if v := recover(); v != nil { // otherwise the retries would crash every replica in turn
			err = fmt.Errorf("panic: %v\n%s", v, debug.Stack())
		}
	}()
	due := s.due
	stop := context.AfterFunc(ctx, func() { // nothing else would show a function that never returns
		if cause := stopCause(ctx, k); cause != nil {
			s.logger().WarnContext(ctx, "fencedlock: a run is being stopped", "due", due, "err", cause)
		}
	})
	defer stop()
	// The function may return nil although it has stopped early, or has ignored a refusal.
	if err := cmp.Or(s.fn(ctx, k.fence, due), stopCause(ctx, k)); err != nil {
		return err
	}
	if refusal := k.refusal.Load(); refusal != nil {
		return *refusal
	}
	stop()
	if err := s.writeRecord(ctx, recordDone); err != nil {
		s.logger().WarnContext(ctx, "fencedlock: a run has succeeded, but may be repeated", "due", due, "err", err)
	}
	return nil
}

// stopCause returns why the run under k must stop, or nil. A run may end its own lock with HandOver.
func stopCause(ctx context.Context, k *Lock) error {
	if errors.Is(k.Err(), ErrReleased) {
		return nil
	}
	return cmp.Or(k.Err(), context.Cause(ctx))
}

// writeRecord writes a record of s.due. It tries at least once, and through an outage of up to one TTL.
func (s *schedule) writeRecord(ctx context.Context, kind recordKind) error {
	l := s.locker
	ctx, cancel := context.WithTimeout(ctx, l.opts.TTL)
	defer cancel()
	keep := max(s.until(s.end())+s.job.Period, 0) + time.Minute // outlasts the late runs, and allows for skewed clocks
	req := backend.AcquireRequest{
		Keys: s.recordKeys(kind, s.due), Holder: fencedstore.NewHolder(), Label: l.opts.Label, Session: l.backend.NewSession(),
		TTL: keep, CounterTTL: keep + rememberSuccess, Proposal: l.now().Proposal(),
	}
	for attempt := 1; ; attempt++ {
		request, cancel := deadline.Detach(ctx, l.backend.Timeouts().Request())
		err := l.backend.Acquire(request, []backend.AcquireRequest{req})[0].Err
		cancel()
		if !backend.IsTransient(err) || l.sleep(ctx, retry.Backoff(attempt)) != nil {
			return publicError("record a run on", s.resource, err)
		}
	}
}

// readRecord reports whether a period has a record. last is when the job's newest record of that kind
// was written, or zero.
func (s *schedule) readRecord(ctx context.Context, kind recordKind, due time.Time) (exists bool, last time.Time, _ error) {
	status, err := s.locker.inspect(ctx, s.resource, s.recordKeys(kind, due))
	if status.Newest != 0 {
		last = fencedstore.Fence{ID: status.Newest}.Time().UTC()
	}
	// Nobody takes that lock for another reason, so one node of a quorum is proof.
	exists = status.Held || slices.ContainsFunc(status.Nodes, func(n NodeStatus) bool { return n.Held })
	return exists, last, err
}

func (s *schedule) recordKeys(kind recordKind, due time.Time) backend.Keys {
	series := fmt.Sprintf("%s/%v/%v/%s", url.PathEscape(s.job.Name), s.job.Period, s.job.Offset, kind)
	return backend.NewKeys(s.locker.opts.Prefix, s.resource).Record(series, due.Format(time.RFC3339Nano))
}

func (s *schedule) reportSuccess(ctx context.Context) {
	success, h := s.unreported, s.locker.opts.Hooks.JobSucceeded
	s.unreported = nil
	if success == nil || h == nil {
		return
	}
	if success.at.IsZero() || success.at.After(s.now()) { // Redis has evicted the counter, or a clock was ahead
		success.at = s.now()
	}
	h(context.WithoutCancel(ctx), s.resource, s.job, success.due, success.at)
}

func (s *schedule) periodAt(t time.Time) time.Time {
	return t.Add(-s.job.Offset).Truncate(s.job.Period).Add(s.job.Offset)
}

// end returns the end of the period s.due.
func (s *schedule) end() time.Time { return s.due.Add(s.job.Period) }

func (s *schedule) until(t time.Time) time.Duration { return t.Sub(s.now()) }

func (s *schedule) now() time.Time { return time.Unix(0, int64(s.locker.now().Wall)).UTC() }

func (s *schedule) logger() *slog.Logger {
	return s.locker.opts.mistakeLogger().With("resource", shorten.Text(s.resource), "job", shorten.Text(s.job.Name))
}
