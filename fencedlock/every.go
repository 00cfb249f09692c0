package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/periodic"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
	"github.com/fenced-go/fenced/internal/shorten"
)

// pausesPerPeriod limits the pause after a failed run to this fraction of the period.
const pausesPerPeriod = 30

// Every runs a periodic job on one of the replicas that call it, until ctx ends. A run can be
// repeated, so fn must skip work that is done. After an error, a panic, a hang, a crash, a shutdown
// or a lost lock, any replica tries again.
//
// In each period, Every calls fn as [Locker.Do] does, until one run has succeeded. A new job begins
// with the current period. due is the start of the period, in the job's Location. A run has succeeded if
// fn returns nil before its context ends, and no store has refused its fence. Between runs, resource is
// free, and a caller that queues for it waits for at most one run of the job.
//
// If Redis loses its data, a period that has succeeded can run again, and due can go back. If the period
// is longer than an hour, a replica that keeps running restores its success within about 15 minutes.
//
// # Changing a schedule
//
// A job with a new schedule waits for its next period if its name has had a run in the same day, week
// or month, under a schedule that this Locker does not run. That next period can be on the same date, if
// the job moves later by half a period or more, as from 1:00 to 23:00. Each later date is run or logged,
// so a move from 23:00 to 1:00 can run at once. After that, the two schedules are separate jobs. So both
// run until the replicas with the old one have stopped, and a change back within 40 days repeats runs.
//
// # Failures
//
// After a failed run, all replicas pause, and then the one that has waited longest tries. The pause is
// about a second after a replica's first failure, and twice as long after each further one, up to a
// 30th of the period. During the next period, each replica tries once more, but only until that
// period's first run. Older periods are not made up, so let fn do all that is due. Failed runs and
// skipped periods are logged, by default to slog.Default. [Hooks] report the successes.
//
// MaxHold ends a run that hangs. If neither opts nor the Locker sets it, it is the period, but at least
// a minute. It then grows to twice the length of the job's last success, or of a longer run since. So
// a job that outgrows its period is stopped at first, and finishes later. But each run that hangs
// gets twice as long as the one before, so give fn timeouts, or set MaxHold. If fn ignores its context,
// only other replicas can go on. MaxWait is ignored, and KeepFor is refused.
//
// For these limits of the pause and of MaxHold, a period of more than a day counts as one day.
//
// # Errors
//
// Every never returns nil. When ctx ends, it waits for fn, and returns an error that matches ctx.Err.
// It returns earlier only with [ErrInvalidArgument], [ErrReentrant] or [ErrClosed], which never come
// from fn. A second call for the same job and resource on one Locker is an ErrInvalidArgument, unless
// the context of the first has ended. Every logs each end but a cancellation.
func (l *Locker) Every(ctx context.Context, resource string, job Job, opts *AcquireOptions, fn func(ctx context.Context, f fencedstore.Fence, due time.Time) error) error {
	if err := checkContext(ctx); err != nil {
		return err
	}
	s := &schedule{locker: l, resource: resource, job: job, opts: *cmp.Or(opts, &AcquireOptions{}), fn: fn}
	// A wait has a limit only so that a holder that never leaves is logged.
	s.opts.MaxWait = job.timeLimit()
	s.opts.MaxHold = cmp.Or(s.opts.MaxHold, l.opts.MaxHold)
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
	opts     AcquireOptions // MaxHold is 0 if it follows the length of the runs
	fn       func(context.Context, fencedstore.Fence, time.Time) error

	ledger     *jobLedger
	cursor     periodic.Cursor
	hasResumed bool
}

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
	calendar := s.job.calendar()
	unregister, err := s.locker.jobs.add(ctx, jobID{s.resource, s.job.Name, calendar.Name()})
	if err != nil {
		return err
	}
	defer unregister()
	if h := s.locker.opts.Hooks.JobScheduled; h != nil {
		if done := h(context.WithoutCancel(ctx), s.resource, s.job); done != nil {
			defer done()
		}
	}
	s.ledger = &jobLedger{locker: s.locker, resource: s.resource, name: s.job.Name}
	s.cursor = periodic.Cursor{Calendar: calendar, Ledger: s.ledger, Now: s.now, Logger: s.logger, RunsToo: s.runsToo, Due: calendar.PeriodAt(s.now())}
	for ctx.Err() == nil {
		var pause time.Duration
		switch err := s.tryIfDue(ctx); {
		case err == nil || ctx.Err() != nil:
			pause = min(s.until(s.cursor.Due), time.Minute) // the clock may be set meanwhile
		case errors.Is(err, ErrInvalidArgument), errors.Is(err, ErrReentrant), errors.Is(err, ErrClosed):
			return notRun(ctx, err)
		default:
			pause = s.afterSetback(ctx, err)
		}
		s.reportSuccess(ctx)
		if err := s.locker.sleep(ctx, pause); err != nil {
			return joinErrors("every", s.resource, err)
		}
		s.cursor.Restore(ctx)
	}
	return joinErrors("every", s.resource, contextError(ctx))
}

// afterSetback returns the pause after an attempt that has failed before its run. The pause stays
// short, so that the job runs soon after an outage. All jobs of the Locker may fail in that outage, so
// they share one log line.
func (s *schedule) afterSetback(ctx context.Context, err error) time.Duration {
	logger := s.logger()
	if !errors.Is(err, ErrHeld) { // a holder that never leaves is no outage, and is logged at most once in a period or day
		logger = s.locker.outageLogger().With("resource", shorten.Text(s.resource), "job", s.job.Name)
	}
	s.cursor.Setbacks++
	return s.backOff(ctx, logger, s.cursor.Setbacks, min(s.job.pace()/pausesPerPeriod, reportOutageEvery), notRun(ctx, err))
}

// backOff logs err, and returns the pause after the given number of failures.
func (s *schedule) backOff(ctx context.Context, logger *slog.Logger, failures int, limit time.Duration, err error) time.Duration {
	pause := retry.Exponential(time.Second, max(limit, time.Second), failures-1)
	pause = pause*3/4 + retry.Jitter(pause/2) // jobs that one stall has ended must not restart together
	if left := s.until(s.cursor.End()); left > 0 {
		pause = min(pause, left) // the next period must begin on time
	}
	logger.WarnContext(ctx, "fencedlock: a periodic job is not finished, trying again", "due", s.cursor.Due, "pause", pause, "err", err)
	return pause
}

// reportSuccess must follow the release of the lock, because a hook may call the Locker.
func (s *schedule) reportSuccess(ctx context.Context) {
	success, h := s.cursor.TakeSuccess(), s.locker.opts.Hooks.JobSucceeded
	if success != nil && h != nil {
		h(context.WithoutCancel(ctx), s.resource, s.job, success.Due, success.At)
	}
}

func (s *schedule) runsToo(schedule string) bool {
	return s.locker.jobs.has(jobID{s.resource, s.job.Name, schedule})
}

func (s *schedule) until(t time.Time) time.Duration { return t.Sub(s.now()) }

func (s *schedule) now() time.Time { return time.Unix(0, int64(s.locker.now().Wall)).UTC() }

func (s *schedule) logger() *slog.Logger {
	return s.locker.opts.mistakeLogger().With("resource", shorten.Text(s.resource), "job", shorten.Text(s.job.Name))
}
