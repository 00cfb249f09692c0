package postgres

import (
	"cmp"
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/jobs"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxtx"
)

// ErrInProgress says that [RunOnce] or [Once] gave up waiting for another transaction with the same
// key. Nothing was done.
var ErrInProgress = pgerr.ErrInProgress

// RunOnce runs fn in a transaction, and records in the same transaction that key is done. So among
// all callers in all processes, exactly one commits the work for a key, without a lock. That caller
// gets ran == true once the server has acknowledged the commit. Later callers get false, and their
// fn is not called.
//
// While one caller works, the others wait. They give up with [ErrInProgress] when ctx ends, or
// after the session's lock_timeout or three quarters of its statement_timeout. If the working
// caller fails or vanishes, its work is rolled back and another caller takes over. The server ends
// the transaction of a paused caller after DefaultIdleTimeout, or after the time that ctx has left
// if that is less.
//
// fn may end the transaction only as [Store.InTx] says, and must send all its work through tx: what
// it does elsewhere may happen more than once.
//
// An error from fn is returned unchanged. Other errors include:
//
//   - ErrUnknownOutcome if the reply to COMMIT was lost. Call again with the same key: ran is false
//     if the work was committed after all. A lock of ctx has ended, so acquire it again first.
//   - [fencedstore.ErrInvalidArgument] for a bad argument. A key has 1 to 512 bytes.
//   - [ErrSchema] if the function fencedstore.once is missing.
//   - [ErrRights] if the role may not execute that function.
//
// Except after an unknown outcome or a *[CallbackError], an error means that nothing was committed.
//
// Every lock in ctx, or in the context of one of fn's statements, guards the transaction, with the
// rules and errors of [Store.InTx].
//
// RunOnce takes two round trips besides those of fn. A committed key stays until the schema's
// function forget_once deletes it. For more than a few seconds of work, use a [Queue], because a
// long transaction holds back VACUUM.
//
// With database/sql or an ORM, begin the transaction with this statement, after any guard. It
// returns true if the caller should do the work. The server ends the transaction if it is idle for
// p_left_ms.
//
//	SELECT fencedstore.once('billing/2026-12', p_left_ms => 30000)
func RunOnce(ctx context.Context, db DB, key string, fn func(tx pgx.Tx) error) (ran bool, err error) {
	jobDB, err := newJobDB(db)
	if err != nil {
		return false, err
	}
	return jobs.RunOnce(ctx, jobDB, key, fn)
}

// newJobDB lets RunOnce and Queue guard their calls as a Store on db does.
func newJobDB(db DB) (pgxtx.JobDB, error) {
	s, err := New(db, nil)
	if err != nil {
		return pgxtx.JobDB{}, err
	}
	_, isRepo := db.(*Repo)
	return pgxtx.JobDB{Runner: s.runner, IsRepo: isRepo}, nil
}

// Once records key as done, like [RunOnce], but in the caller's transaction, such as one from
// [Store.InTx]. Call it before the work, and do the work only if first is true. Of all transactions
// that get true for a key, at most one commits.
//
// The caller commits, and handles an unknown outcome. After an error the transaction can only be
// rolled back.
//
// Once lowers the transaction's idle_in_transaction_session_timeout to the time that ctx has left,
// so the deadline of ctx must cover the whole transaction. Under a lock, the timeout is also capped
// at the remaining lease or DefaultIdleTimeout, whichever is longer.
//
// A rollback to a savepoint also undoes the key, so call Once and do the work in the same
// savepoint.
func Once(ctx context.Context, tx pgx.Tx, key string) (first bool, err error) {
	return jobs.Once(ctx, tx, key)
}

// Queue hands out the rows of a table of jobs, each to one worker at a time, with
// no lock. The table is the caller's, and has at least these columns:
//
//	CREATE TABLE jobs (
//	  id      bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
//	  attempt bigint      NOT NULL DEFAULT 0,     -- how often it was handed out
//	  due     timestamptz NOT NULL DEFAULT now(), -- not to be handed out before
//	  done_at timestamptz                         -- when it was finished
//	);
//	CREATE INDEX ON jobs (due) WHERE done_at IS NULL;
//
// A taken job is due again when its lease ends, in case its worker died. That worker might merely
// be paused, so the attempt's number acts as the row's fence: [Queue.Finish] refuses all attempts
// but the latest.
//
// Leases run by the server's clock. A server that loses commits, after a failover or a restore, may
// hand out the same attempt twice. A crash cannot cause that, because Take commits durably even if
// the session has synchronous_commit off.
//
// Every lock in the context of a call guards that call, as with [RunOnce]. A refusal then has the
// lock's fence in its Fence, and not the job's.
//
// A Queue has no priorities, and does not use LISTEN and NOTIFY. It needs SELECT and UPDATE on the
// table, and works without the schema fencedstore. Under a lock that may claim in Postgres, it also
// needs the right to guard. It is safe for concurrent use if the DB is.
type Queue struct{ queue *jobs.Queue }

// QueueOptions configures a [Queue]. A nil *QueueOptions and the zero value mean the defaults.
type QueueOptions struct {
	// MaxAttempts limits how many times a job is handed out. The unfinished job then stays in the
	// table for inspection. Zero means no limit.
	MaxAttempts int
}

// Job identifies a job in a [Queue] and one attempt to run it.
type Job struct {
	// ID is the value of the row's id column.
	ID int64
	// Attempt counts from 1, and is the job's fence.
	Attempt int64
}

// NewQueue returns the queue of a table, such as pgx.Identifier{"public", "jobs"}.
// It sends nothing. A bad argument is a [fencedstore.ErrInvalidArgument].
func NewQueue(db DB, table pgx.Identifier, opts *QueueOptions) (*Queue, error) {
	opts = cmp.Or(opts, &QueueOptions{})
	jobDB, err := newJobDB(db)
	if err != nil {
		return nil, err
	}
	queue, err := jobs.NewQueue(jobDB, table, opts.MaxAttempts)
	if err != nil {
		return nil, err
	}
	return &Queue{queue}, nil
}

// Take leases up to n of the jobs that have been due longest, and returns them in the order of
// their IDs. It skips jobs that another Take or Finish has locked. Finding no job is not an error.
//
// n must be from 1 to 10,000, and lease at least a millisecond. Other values are a
// [fencedstore.ErrInvalidArgument]. Choose a lease several times as long as the work;
// [Queue.Postpone] can extend it.
//
// After an ErrUnknownOutcome, jobs may have been leased without being returned. They are due again
// when the lease ends.
//
// Each taken job uses up an attempt, even if its worker crashes before it begins that job. So with
// MaxAttempts, take one job at a time. Otherwise a larger n saves time, because each call is a
// commit. A call takes one round trip, or three if default_transaction_isolation is not read
// committed.
func (q *Queue) Take(ctx context.Context, n int, lease time.Duration) ([]Job, error) {
	taken, err := q.queue.Take(ctx, n, lease)
	if err != nil {
		return nil, err
	}
	result := make([]Job, len(taken))
	for i, j := range taken {
		result[i] = Job(j)
	}
	return result, nil
}

// ErrJobDone is returned by [Queue.Postpone] if [Queue.Finish] has already committed for the same
// [Job].
var ErrJobDone = pgerr.ErrJobDone

// Finish runs fn in a transaction, and records in the same transaction that the job is done. It
// locks the job's row, and checks that j is the latest attempt. So the work of fn is committed at
// most once for a job.
//
// In these cases fn is not called, and the result is:
//
//   - a *[fencedstore.StaleError] if the job was taken again; its Fence has the attempt as the ID,
//     and the table and row as the resource
//   - a *[fencedstore.NotClaimedError] if the database has lost the commit of Take, as in a
//     failover
//   - a [fencedstore.ErrNotFound] if the row is gone
//   - nil if this attempt has already finished the job, so Finish may be repeated after an
//     ErrUnknownOutcome
//
// An error of fn is returned as it is, and nothing is committed. The job is due again when its
// lease ends. After a serialization failure (SQLSTATE 40001), call Finish again.
//
// fn may be nil. It follows the same rules as the callback of [RunOnce]. Finish returns
// [fencedstore.ErrInvalidArgument] if j.Attempt is below 1.
func (q *Queue) Finish(ctx context.Context, j Job, fn func(tx pgx.Tx) error) error {
	return q.queue.Finish(ctx, jobs.Job(j), fn)
}

// Postpone makes j's lease end d from now. Use a long d to keep working on the job, or a short d to
// give it back. d must not be negative. The errors are [ErrJobDone] and those of [Queue.Finish].
func (q *Queue) Postpone(ctx context.Context, j Job, d time.Duration) error {
	return q.queue.Postpone(ctx, jobs.Job(j), d)
}
