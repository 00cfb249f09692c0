package postgres

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// DefaultForgetMax is the default of [ForgetOptions].Max.
const DefaultForgetMax = 1000

// ErrNumbering says that a fence cannot be forgotten because it does not come
// from a clock. Nothing was forgotten. See [ForgetOptions].
var ErrNumbering = errors.New("postgres: fences are not numbered by a clock")

// ForgetOptions change [Store.Forget]. A nil *ForgetOptions and the zero value
// mean the defaults.
type ForgetOptions struct {
	// Max is how many resources a call forgets at most. Zero means
	// DefaultForgetMax, which is also the most: each takes a lock until the end.
	Max int
	// OneCounter says that fence IDs do not come from a clock but from one
	// counter that numbers the tenures of all resources.
	OneCounter bool
}

const forgetSQL = "select fencedstore.forget(now() - make_interval(secs => $1::float8), $2::int4, $3::bool)"

// Forget deletes the marks of resources whose newest fence was first claimed more than
// age ago, and returns how many it deleted. age is at least an hour. Forget keeps the
// table of fences as small as what is in use: call it now and then, until it returns less
// than Max. Each call resumes where the last one stopped, so such a round reads the table
// at most twice.
//
// Older holders stay locked out. All forgotten resources share one mark, the floor: the
// highest fence that was forgotten. On a resource without a mark of its own, a fence that
// does not exceed the floor is a *[fencedstore.StaleError] with the floor as Newest. That
// includes a forgotten holder that is still at work: it has to acquire again. A resource
// with a guarded transaction open is not forgotten.
//
// One floor for all works only if the fences of all resources grow together: it would
// refuse new tenures of resources that count more slowly. Fences of package fencedlock do
// grow together: they are microseconds since 1970, and a Locker whose Stores refuse a
// fence takes one above their mark. Other fences, and those ahead of the server's clock,
// are an [ErrNumbering] unless OneCounter is set.
//
// Without EXECUTE on fencedstore.forget, which holders do not need, the error is an
// [ErrRights]. Other errors are an [fencedstore.ErrInvalidArgument], and an
// ErrUnknownOutcome if the answer to COMMIT did not arrive or, with [WatchReplication],
// if its wait for a standby was cancelled: a failover may then bring the marks back.
// Calling again does no harm.
func (s *Store) Forget(ctx context.Context, age time.Duration, opts *ForgetOptions) (int64, error) {
	var o ForgetOptions
	if opts != nil {
		o = *opts
	}
	if o.Max == 0 {
		o.Max = DefaultForgetMax
	}
	switch {
	case age < time.Hour:
		return 0, invalid("age", fmt.Sprintf("is %v, less than an hour", age))
	case o.Max < 0 || o.Max > DefaultForgetMax:
		return 0, invalid("Max", fmt.Sprintf("is %d, not between 1 and %d", o.Max, DefaultForgetMax))
	}
	return s.changeMarks(ctx, "forget", statement{forgetSQL, []any{age.Seconds(), o.Max, o.OneCounter}})
}

// changeMarks commits a statement that returns how many marks it changed.
func (s *Store) changeMarks(ctx context.Context, op string, st statement) (int64, error) {
	n, sent, err := s.commitCount(ctx, st)
	if hasCode(err, codeNumbering) {
		return 0, fmt.Errorf("%w: %w", ErrNumbering, err)
	}
	if err := (call{ctx, op}).settled(sent, err); err != nil {
		return 0, err
	}
	return n, nil
}

// commitCount runs the statement. sent says that COMMIT was.
func (s *Store) commitCount(ctx context.Context, st statement) (n int64, sent bool, err error) {
	ss, err := s.session(ctx)
	if err != nil {
		return 0, false, err
	}
	defer ss.release()
	tx, err := ss.beginOwn(ctx)
	if err != nil {
		return 0, false, err
	}
	defer rollback(ctx, tx) // after COMMIT: nothing
	if err := tx.QueryRow(ctx, st.sql, st.args...).Scan(&n); err != nil {
		return 0, false, unready(err)
	}
	if err := tx.Commit(ctx); err != nil {
		return 0, true, err
	}
	return n, true, replicated(ss.conn)
}
