package postgres

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/jobs"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// ErrInProgress says that a transaction which is at work on the same key had not
// ended when the time was up. Nothing was done.
var ErrInProgress = pgerr.ErrInProgress

// RunOnce runs fn in a transaction, and records in the same transaction that key
// is done: of all callers, in all processes, exactly one commits fn's work for a
// key, and no lock is needed. ran is true for that one, when the server has
// acknowledged the commit, and false for all others, whose fn was not called. Use
// it where the key is known beforehand: a night to bill, a message's ID.
//
// While one caller is at work the others wait for it, at most until ctx ends or as long as
// the session's lock_timeout or three quarters of its statement_timeout allow
// (ErrInProgress). If it fails or vanishes, its work is rolled back, and another caller
// takes over. The server ends the transaction of a paused caller after
// [DefaultIdleTimeout], or what ctx has left if that is less, as in [Store.InTx].
//
// fn may end the transaction only as [Store.InTx] says, and must send all its work
// through tx: what it does elsewhere may happen more than once. An error of fn is returned
// as it is. An ErrUnknownOutcome means that the answer to COMMIT did not arrive: call
// again with the same key, and ran is false if fn's work was committed after all. Every
// other error but a *[CallbackError] means that nothing was done. A bad argument is an
// [fencedstore.ErrInvalidArgument]; a key has from 1 to 512 bytes. [ErrSchema] means that
// the database lacks the function fencedstore.once, [ErrRights] that the role may not use
// it.
//
// It takes two round trips besides those of fn. A key stays until the schema's
// function forget_once deletes it, and is rolled back only with its transaction.
func RunOnce(ctx context.Context, db DB, key string, fn func(tx pgx.Tx) error) (ran bool, err error) {
	return jobs.RunOnce(ctx, db, key, fn)
}

// Once is [RunOnce] inside a transaction of the caller's, which may also be one of
// [Store.InTx]: first says whether this transaction, if it commits, is the only one for
// key. The caller commits, and handles an unknown outcome. Call Once before the work.
// After an error the transaction can only be rolled back. As with [Guard], what is left
// of ctx becomes the transaction's idle_in_transaction_session_timeout, unless that is
// shorter: give it the context of the work, not one for the wait alone.
//
// Rolling back a nested transaction, which is a savepoint, also rolls back a key recorded
// in it: do the work of the key in the same one.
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
// A job that was taken is due again when its lease ends, in case its worker died. If the
// worker was only paused, another may have the job by then: the number of the attempt is
// the fence of the row, and [Queue.Finish] refuses all attempts but the latest. Each
// attempt is a lease like that of a lock, for one row.
//
// The clock is the server's. A server that loses committed transactions (a standby
// promoted, a backup restored) may hand out the same attempt twice; a crash does not
// make it do so, even where the session has synchronous_commit off. Rights: SELECT
// and UPDATE on the table; the schema fencedstore is not needed. It is safe for
// concurrent use if the DB is.
type Queue struct{ queue *jobs.Queue }

// QueueOptions change a [Queue]. A nil *QueueOptions and the zero value mean the
// defaults.
type QueueOptions struct {
	// MaxAttempts is how often a job is handed out; after that it stays in the
	// table, not done, for people to look at. Zero means no limit.
	MaxAttempts int
}

// Job is a row that was handed out.
type Job struct {
	// ID is the row.
	ID int64
	// Attempt counts from 1, and is the job's fence.
	Attempt int64
}

// NewQueue returns the queue of a table, such as pgx.Identifier{"public", "jobs"}.
// It sends nothing. A bad argument is an [fencedstore.ErrInvalidArgument].
func NewQueue(db DB, table pgx.Identifier, opts *QueueOptions) (*Queue, error) {
	if opts == nil {
		opts = &QueueOptions{}
	}
	queue, err := jobs.NewQueue(db, table, opts.MaxAttempts)
	if err != nil {
		return nil, err
	}
	return &Queue{queue}, nil
}

// Take hands out at most n jobs that are due, for the length of lease. It picks
// those that have been due longest, and returns them in the order of their IDs.
// Jobs that another Take or Finish is working on are skipped, and nobody waits.
// Finding no job is not an error. lease is at least a millisecond, and should be
// several times what the work takes; see [Queue.Postpone]. n is from 1 to 10 000.
// Other values are an [fencedstore.ErrInvalidArgument].
//
// It is one round trip, or three where default_transaction_isolation is not read
// committed. After an ErrUnknownOutcome jobs may be taken that no worker knows of: they
// are due again when the lease ends.
//
// In a table that is partitioned by due, other workers may move a job to another
// partition while it is being looked at, which is a 40001: nothing was handed out, and
// the call may be repeated.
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

// ErrJobDone says that this very attempt has finished the job.
var ErrJobDone = pgerr.ErrJobDone

// Finish runs fn in a transaction and records in the same transaction that the job
// is done. It first makes sure that the attempt is the last one that was taken, and
// until the transaction has ended nobody else can take the job: fn's work is
// committed for one attempt only, once.
//
// fn is not called if the job was taken again since: the error is a
// *[fencedstore.StaleError], whose Fence has the attempt as its ID and the table and the
// row as its resource. Nor is it called if the database has lost the attempt, a
// *[fencedstore.NotClaimedError], or if the row is gone, a [fencedstore.ErrNotFound]. For
// an attempt that has finished the job before, Finish returns nil without calling fn, so
// that it may be repeated after an ErrUnknownOutcome.
//
// An error of fn is returned as it is: nothing is done, and the job is due again when its
// lease ends, or see [Queue.Postpone]. A 40001 of fn or of COMMIT is returned: repeat the
// call. fn may be nil; otherwise the rules for the function of [RunOnce] apply to it. A
// job whose Attempt is below 1 was never taken, and is an
// [fencedstore.ErrInvalidArgument].
func (q *Queue) Finish(ctx context.Context, j Job, fn func(tx pgx.Tx) error) error {
	return q.queue.Finish(ctx, jobs.Job(j), fn)
}

// Postpone makes a job due d from now, if the attempt is the latest and has not finished
// the job. That extends the lease of work that goes on or, with a short d (0 at least),
// gives the job back. Errors are those of [Queue.Finish], and [ErrJobDone].
func (q *Queue) Postpone(ctx context.Context, j Job, d time.Duration) error {
	return q.queue.Postpone(ctx, jobs.Job(j), d)
}
