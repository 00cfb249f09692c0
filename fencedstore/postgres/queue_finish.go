package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fenced-go/fenced/fencedstore"
)

// ErrJobDone says that this very attempt has finished the job.
var ErrJobDone = errors.New("postgres: the job is done")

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
	const op = "finish"
	f := q.fence(j)
	if err := j.validate(); err != nil {
		return err
	}
	ss, err := openSession(ctx, q.db)
	if err != nil {
		return failed(ctx, op, f, err)
	}
	defer ss.release()
	tx, err := q.beginFinish(ctx, ss, j)
	if err != nil {
		return failed(ctx, op, f, err)
	}
	t := &transaction{session: ss, tx: tx.Tx, settle: settleAs(op, f)}
	err = fencedstore.ReportWrite(ctx, tx.verdict(f))
	if errors.Is(err, ErrJobDone) {
		fn, err = q.lock(ctx, j), nil
	}
	if err != nil {
		t.end(ctx, err)
		return err
	}
	if fn == nil {
		fn = noWork
	}
	return t.run(ctx, fn)
}

// Postpone makes a job due d from now, if the attempt is the latest and has not finished
// the job. That extends the lease of work that goes on or, with a short d (0 at least),
// gives the job back. Errors are those of [Queue.Finish], and [ErrJobDone].
func (q *Queue) Postpone(ctx context.Context, j Job, d time.Duration) error {
	const op = "postpone"
	f := q.fence(j)
	if err := j.validate(); err != nil {
		return err
	}
	if d < 0 {
		return invalid("d", fmt.Sprintf("is %v", d))
	}
	ss, err := openSession(ctx, q.db)
	if err != nil {
		return failed(ctx, op, f, err)
	}
	defer ss.release()
	var s jobState
	err = ss.retried(ctx, func() error {
		b := &pgx.Batch{}
		b.Queue("update "+q.table+" set due = clock_timestamp() + $3::int8 * interval '1 microsecond'"+
			" where id = $1::int8 and attempt = $2::int8 and done_at is null", j.ID, j.Attempt, d.Microseconds())
		s, err = q.ask(b, j, func() error { return ss.SendBatch(ctx, b).Close() })
		return err
	})
	if err == nil {
		err = replicated(ss.conn)
	}
	if err := outcome(ctx, op, f, err, ss.sent()); err != nil {
		return err
	}
	return fencedstore.ReportWrite(ctx, s.verdict(f))
}

// lock is the work of a Finish whose job is done already. It locks the row, which counts
// as a write: only a commit that has written waits for a synchronous standby, and the
// first Finish may not have waited to the end, see [ErrNotReplicated].
func (q *Queue) lock(ctx context.Context, j Job) func(tx pgx.Tx) error {
	return func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "select from "+q.table+" where id = $1::int8 for key share", j.ID)
		if err != nil {
			return failed(ctx, "finish", q.fence(j), err)
		}
		return nil
	}
}

// jobState is a row as a statement about an attempt left it.
type jobState struct {
	found   bool
	changed bool // by the statement
	attempt int64
	done    bool
}

// verdict is nil when the statement changed the row.
func (s jobState) verdict(f fencedstore.Fence) error {
	switch {
	case s.changed:
		return nil
	case !s.found:
		return fmt.Errorf("postgres: %s: %w", f.Resource, fencedstore.ErrNotFound)
	case s.attempt > f.ID:
		return &fencedstore.StaleError{Fence: f, Newest: s.attempt}
	case s.attempt < f.ID:
		return &fencedstore.NotClaimedError{Fence: f, Newest: s.attempt}
	case !s.done:
		return fmt.Errorf("postgres: %s: %w", f.Resource, errSuppressed)
	}
	return ErrJobDone
}

// ask sends b, whose last statement changes the row of an attempt, with a query added
// that reads this row, and returns what became of it.
func (q *Queue) ask(b *pgx.Batch, j Job, send func() error) (s jobState, err error) {
	b.QueuedQueries[len(b.QueuedQueries)-1].Exec(func(tag pgconn.CommandTag) error {
		s.changed = tag.RowsAffected() > 0
		return nil
	})
	b.Queue("select attempt, done_at is not null from "+q.table+" where id = $1::int8", j.ID).Query(func(rows pgx.Rows) error {
		for rows.Next() {
			s.found = true
			if err := rows.Scan(&s.attempt, &s.done); err != nil {
				return err
			}
		}
		return rows.Err()
	})
	err = send()
	return s, err
}

// finishing is the transaction of a Finish.
type finishing struct {
	pgx.Tx
	jobState
}

// beginFinish sends BEGIN and the UPDATE that finishes the job together.
func (q *Queue) beginFinish(ctx context.Context, ss *session, j Job) (tx finishing, err error) {
	err = ss.retried(ctx, func() error {
		b := &pgx.Batch{}
		b.BeginTx(pgx.TxOptions{})
		b.Queue(markTxSQL)
		b.Queue(idleSQL, milliseconds(remainder(ctx, DefaultIdleTimeout)))
		b.Queue("update "+q.table+" set done_at = clock_timestamp()"+
			" where id = $1::int8 and attempt = $2::int8 and done_at is null", j.ID, j.Attempt)
		tx.jobState, err = q.ask(b, j, func() (err error) {
			tx.Tx, err = ss.begin(ctx, b)
			return err
		})
		return err
	})
	return tx, err
}
