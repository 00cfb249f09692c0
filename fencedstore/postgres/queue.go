package postgres

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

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
type Queue struct {
	db    DB
	table string // quoted
	max   int
	// explicit is set once Take was told 40001: the session's default isolation
	// level does not go with SKIP LOCKED.
	explicit atomic.Bool
}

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

// validate refuses what Take cannot have returned. A row that was never taken has attempt
// 0, so that a Job with attempt 0 would pass for its latest.
func (j Job) validate() error {
	if j.Attempt < 1 {
		return invalid("j", fmt.Sprintf("has the attempt %d: nobody took it", j.Attempt))
	}
	return nil
}

// NewQueue returns the queue of a table, such as pgx.Identifier{"public", "jobs"}.
// It sends nothing. A bad argument is an [fencedstore.ErrInvalidArgument].
func NewQueue(db DB, table pgx.Identifier, opts *QueueOptions) (*Queue, error) {
	q := &Queue{db: db, table: table.Sanitize()}
	if opts != nil {
		q.max = opts.MaxAttempts
	}
	switch {
	case missing(db):
		return nil, invalid("db", "is nil")
	case len(table) == 0 || slices.Contains(table, ""):
		return nil, invalid("table", "is empty")
	case q.max < 0:
		return nil, invalid("MaxAttempts", fmt.Sprintf("is %d", q.max))
	}
	return q, nil
}

// fence returns an attempt as a fence, for errors.
func (q *Queue) fence(j Job) fencedstore.Fence {
	return fencedstore.Fence{Resource: fmt.Sprintf("%s/%d", strings.ReplaceAll(q.table, `"`, ""), j.ID), ID: j.Attempt}
}

// maxTake bounds how many jobs are taken at once.
const maxTake = 10_000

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
	switch {
	case n < 1 || n > maxTake:
		return nil, invalid("n", fmt.Sprintf("is %d, it must be from 1 to %d", n, maxTake))
	case lease < time.Millisecond:
		return nil, invalid("lease", fmt.Sprintf("is %v, less than a millisecond", lease))
	}
	c := call{ctx, "take from " + q.table}
	ss, err := openSession(ctx, q.db)
	if err != nil {
		return nil, c.failed(err)
	}
	defer ss.release()
	jobs, sent, err := q.take(ctx, ss, n, lease)
	if err := c.settled(sent, err); err != nil {
		return nil, err
	}
	slices.SortFunc(jobs, func(a, b Job) int { return cmp.Compare(a.ID, b.ID) })
	return jobs, nil
}

// take is one statement where the session's default isolation level allows it.
// sent says that an error may hide a commit.
func (q *Queue) take(ctx context.Context, ss *session, n int, lease time.Duration) (jobs []Job, sent bool, err error) {
	if !q.explicit.Load() {
		err = ss.retryIfReadOnly(ctx, func() error {
			jobs, err = q.takeIn(ctx, ss, n, lease)
			return err
		})
		if err == nil {
			return jobs, true, replicated(ss.conn)
		}
		if !hasCode(err, codeSerialization) {
			return nil, ss.sent(), err
		}
		q.explicit.Store(true)
	}
	tx, err := ss.beginOwn(ctx)
	if err != nil {
		return nil, false, err
	}
	defer rollback(ctx, tx) // after COMMIT: nothing
	if jobs, err = q.takeIn(ctx, tx, n, lease); err != nil {
		return nil, false, err
	}
	sent, err = ss.tryCommit(ctx, tx)
	return jobs, sent, err
}

// takeIn runs the statement. It compares with now(), not clock_timestamp(), so that the
// index can be used. Postgres does not fold the CTE into the UPDATE, which might then
// take more than n, because the CTE locks rows. The casts are for tables with other
// types: a job whose columns cannot be read is not handed out.
func (q *Queue) takeIn(ctx context.Context, db sender, n int, lease time.Duration) ([]Job, error) {
	sql := "with due as (select id from " + q.table + " where done_at is null and due <= now()" +
		" and ($3::int8 = 0 or coalesce(attempt, 0) < $3::int8) order by due, id limit $1::int8 for update skip locked)" +
		" update " + q.table + " j set attempt = coalesce(j.attempt, 0) + 1, due = clock_timestamp() + $2::int8 * interval '1 microsecond'" +
		" from due where j.id = due.id and (select " + durable + ") returning j.id::int8, j.attempt::int8"
	b := &pgx.Batch{}
	var jobs []Job
	b.Queue(sql, n, lease.Microseconds(), q.max).Query(func(rows pgx.Rows) (err error) {
		jobs, err = pgx.CollectRows(rows, pgx.RowToStructByPos[Job])
		return err
	})
	err := db.SendBatch(ctx, b).Close()
	return jobs, err
}
