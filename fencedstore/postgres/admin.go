package postgres

import (
	"cmp"
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/admin"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// Evict ends the server sessions that have a guarded transaction open on the resource. It returns
// their process IDs, which may be none. Their transactions are rolled back; a COMMIT that is under
// way has an unknown outcome. Other sessions are left alone, including claims that wait. Prepared
// transactions have no session to end: see [BusyError].Prepared.
//
// A lock holder's claim evicts by itself: see [Options].EvictAfter. Evict is for operators,
// and for claims without a lease: on a [BusyError], evict and claim again. It evicts even the
// current holder, so never call it while that holder is healthy. If a session starts another
// transaction just before Evict signals it, that transaction is rolled back instead.
//
// It needs more rights than the other methods: the role needs EXECUTE on
// fencedstore.evict, and the owner of the schema must be a member of pg_signal_backend,
// unless all sessions are its own. When a right is missing, nobody is evicted and the
// error is an [ErrRights]: a *[RightsError] where a GRANT would do. A bad name is an
// ErrInvalidFence. An ErrUnknownOutcome means that the answer did not arrive; evicting
// again is safe.
func (s *Store) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.Pgx(s.db), resource)
}

// Evict ends the sessions that have a guarded transaction open on resource. See [Store.Evict].
func (s *SQLStore) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.SQL(s.pool), resource)
}

// DefaultForgetMax is the default of [ForgetOptions].Max.
const DefaultForgetMax = admin.MaxForget // 1000

// ErrNumbering says that [Store.Forget] or [Store.Raise] expected fence IDs to be timestamps, like
// those of package fencedlock, but found a mark that is not. That mark is kept. See
// [ForgetOptions].OneCounter.
var ErrNumbering = pgerr.ErrNumbering

// ForgetOptions change [Store.Forget]. A nil *ForgetOptions and the zero value
// mean the defaults.
type ForgetOptions struct {
	// Max is how many resources a call forgets at most. Zero means
	// DefaultForgetMax, which is also the limit, because each resource takes a lock until the call
	// ends.
	Max int
	// OneCounter says that fence IDs do not come from a clock but from one
	// counter that numbers the tenures of all resources.
	OneCounter bool
}

// Forget deletes the marks of resources whose newest fence was first claimed more than age ago, and
// returns how many it deleted. age is at least an hour. Call Forget periodically to keep the table
// of marks small, and repeat it until it returns less than ForgetOptions.Max.
//
// Each call resumes where the last call stopped, so the whole loop reads the table about three
// times. If a call finds only marks that are in use, it keeps searching for up to two more seconds.
// After an error the count is a lower bound.
//
// Older holders stay locked out. All forgotten resources share one mark, the floor: the
// highest fence that was forgotten. On a resource without a mark of its own, a fence that
// does not exceed the floor is a *[fencedstore.StaleError] with the floor as Newest. That
// includes a forgotten holder that is still at work: it has to acquire again. A resource
// with a guarded transaction open is not forgotten, and does not count towards Max.
//
// A shared floor works only if the fence IDs of all resources grow together. Otherwise it would
// refuse new holders of a resource whose IDs lag behind. Fences of package fencedlock qualify: they
// are microseconds since 1970, and a Locker goes above the mark of a store that refuses its fence.
// Other fences, and those ahead of the server's clock, are an [ErrNumbering] unless OneCounter is
// set.
//
// Without EXECUTE on fencedstore.forget, which holders do not need, the error is an [ErrRights].
// Other errors are a [fencedstore.ErrInvalidArgument], and an ErrUnknownOutcome if the answer to
// COMMIT did not arrive. With [WatchReplication], a cancelled wait for a standby is an unknown
// outcome too, because a failover may bring the marks back. Calling again does no harm.
func (s *Store) Forget(ctx context.Context, age time.Duration, opts *ForgetOptions) (int64, error) {
	return forget(ctx, admin.Pgx(s.db), age, opts)
}

// Forget deletes marks that are older than age. See [Store.Forget].
func (s *SQLStore) Forget(ctx context.Context, age time.Duration, opts *ForgetOptions) (int64, error) {
	return forget(ctx, admin.SQL(s.pool), age, opts)
}

func forget(ctx context.Context, db admin.Client, age time.Duration, opts *ForgetOptions) (int64, error) {
	opts = cmp.Or(opts, &ForgetOptions{})
	return admin.Forget(ctx, db, age, cmp.Or(opts.Max, DefaultForgetMax), opts.OneCounter)
}

// Raise makes every fence below id stale, on all resources, and returns how many marks it raised.
// Call it after the database was restored, or lost commits in a failover. An id of 0 means an hour
// above both the clock and the newest mark. That needs fences that come from clocks, and is
// otherwise an [ErrNumbering]. Tables in row mode are not changed.
//
// It waits up to a minute for guarded transactions, and then rewrites all marks, which takes minutes
// for millions of them. Claims and new transactions wait for both steps. Raise resets the age of every
// mark, so call [Store.Forget] first. The role needs EXECUTE on fencedstore.raise. After an unknown
// outcome, call it again.
func (s *Store) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.Pgx(s.db), id)
}

// Raise makes every fence below id stale, as [Store.Raise] does. The driver's own timeout may end
// the call early: pgdriver's default is 10 s.
func (s *SQLStore) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.SQL(s.pool), id)
}
