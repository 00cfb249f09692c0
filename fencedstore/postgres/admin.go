package postgres

import (
	"cmp"
	"context"
	"time"

	"github.com/fenced-go/fenced/fencedstore/postgres/internal/admin"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
)

// Evict ends the server sessions that have a guarded transaction open on the resource. It returns
// their process IDs, if any. Their transactions are rolled back; a COMMIT that is under way has an
// unknown outcome.
//
// Other sessions are left alone, including claims that wait. Prepared transactions have no session
// to end: see [BusyError].Prepared.
//
// Evict is mainly for operators, since a Locker evicts older holders automatically: see
// [Options].EvictAfter. If you claim without a lease and get a [BusyError], call Evict and claim
// again.
//
// Evict does not spare the current holder, so never call it while that holder is healthy. It can
// also roll back unrelated work, if a session starts its next transaction just before Evict ends
// the session.
//
// Evict needs extra rights. The role needs EXECUTE on fencedstore.evict. The schema's owner must be
// a member of pg_signal_backend, unless all of the sessions belong to that owner. If a right is
// missing, Evict ends no session and returns [ErrRights], as a *[RightsError] if a GRANT would
// help.
//
// A bad name causes ErrInvalidFence. An ErrUnknownOutcome means that the answer did not arrive;
// evicting again is safe.
func (s *Store) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.Pgx(s.db), resource)
}

// Evict ends the sessions that have a guarded transaction open on resource. See [Store.Evict].
func (s *SQLStore) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.SQL(s.pool), resource)
}

// DefaultForgetMax is the default of [ForgetOptions].Max: 1000 resources per call.
const DefaultForgetMax = admin.MaxForget

// ErrNumbering says that [Store.Forget] or [Store.Raise] found a mark whose fence ID is not a
// timestamp, unlike the IDs of package fencedlock. The mark is kept. See
// [ForgetOptions].OneCounter.
var ErrNumbering = pgerr.ErrNumbering

// ForgetOptions configures [Store.Forget]. A nil *ForgetOptions and the zero value mean the
// defaults.
type ForgetOptions struct {
	// Max limits how many marks one call deletes. Zero means DefaultForgetMax. Larger values are
	// rejected, because each deletion takes an entry in the server's limited lock table.
	Max int
	// OneCounter lets Forget delete marks that are not timestamps. Set it only if a single counter
	// issues the fence IDs of all resources.
	OneCounter bool
}

// Forget deletes the marks of resources whose newest fence was first claimed more than age ago, and
// returns how many it deleted. age is at least an hour. Call Forget periodically to keep the table
// of marks small, and repeat it until it returns less than ForgetOptions.Max.
//
// Each call resumes where the last one stopped. The whole loop costs about three table scans. While
// a call finds only marks that are in use, it keeps searching for up to two seconds. After an error
// the count is a lower bound.
//
// Older holders stay locked out. All forgotten resources share one mark, the floor: the
// highest fence that was forgotten. On a resource without a mark of its own, a fence that
// does not exceed the floor is a *[fencedstore.StaleError] with the floor as Newest. That
// includes a forgotten holder that is still at work: it has to acquire again. A resource
// with a guarded transaction open is not forgotten, and does not count towards Max.
//
// A shared floor works only if the fence IDs of all resources grow together. Otherwise it would
// refuse new holders of a resource whose IDs lag behind. Fences of package fencedlock qualify: they
// are microseconds since 1970, and if a store refuses a fence, the Locker retries with one above
// the store's mark.
//
// Unless OneCounter is set, Forget returns [ErrNumbering] if it finds a mark that is not such a
// timestamp, or is ahead of the server's clock.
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
// Call it after the database was restored, or lost commits in a failover. It does not change the
// marks in a [RowTable].
//
// If your fence IDs are timestamps, as those of package fencedlock are, you can pass an id of 0.
// Raise then takes the later of the server's clock and the newest mark, and adds an hour. With an
// id of 0, it returns an [ErrNumbering] if any mark is not a timestamp.
//
// Raise blocks claims and new transactions while it runs. It first waits up to a minute for open
// guarded transactions. It then rewrites the marks, which takes minutes for millions of them.
//
// To shorten the rewrite, call [Store.Forget] before Raise. Afterwards, the raised marks count as
// newly claimed, and are too young to forget.
//
// The role needs EXECUTE on fencedstore.raise. After an unknown outcome, call Raise again.
func (s *Store) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.Pgx(s.db), id)
}

// Raise makes every fence below id stale, as [Store.Raise] does. The driver's own timeout may end
// the call early: pgdriver's default is 10 s.
func (s *SQLStore) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.SQL(s.pool), id)
}
