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
// Evict is for operators, and for a claim without a lease that got a [BusyError]: a Locker evicts
// automatically. Claims that wait and prepared transactions are left alone.
//
// Evict does not spare the current holder, so never call it while that holder is healthy. It can
// also roll back unrelated work, if a session starts its next transaction just before Evict ends
// the session.
//
// The role needs EXECUTE on fencedstore.evict. The schema's owner must be a member of
// pg_signal_backend, unless all of the sessions belong to that owner. If a right is missing, Evict
// ends no session and returns [ErrRights].
//
// A bad name causes ErrInvalidFence. After an ErrUnknownOutcome, evicting again is safe.
func (s *Store) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.Pgx(s.db), resource)
}

// Evict is [Store.Evict] for database/sql.
func (s *SQLStore) Evict(ctx context.Context, resource string) ([]int32, error) {
	return admin.Evict(ctx, admin.SQL(s.pool), resource)
}

// DefaultForgetMax is the default of [ForgetOptions].Max: 1000 resources per call.
const DefaultForgetMax = admin.MaxForget

// ErrNumbering says that [Store.Forget] or [Store.Raise] found a mark whose fence ID is not a
// timestamp, unlike the IDs of package fencedlock. The mark is kept.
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
// returns how many it deleted. age is at least an hour. Repeat the call until it returns less than
// ForgetOptions.Max. Each call resumes where the last one stopped, and the whole loop costs about
// three table scans. A resource with an open guarded transaction is skipped, and does not count
// towards Max.
//
// Older holders stay locked out. All forgotten resources share one mark, the floor: the highest
// fence that was forgotten. On a resource without a mark of its own, a fence that does not exceed
// the floor is a *[fencedstore.StaleError] with the floor as Newest. So a forgotten holder that is
// still at work has to acquire again.
//
// A shared floor works only if the fence IDs of all resources grow together, as the timestamps of
// package fencedlock do. Unless OneCounter is set, Forget returns [ErrNumbering] if a mark is not
// in microseconds since 1970, or is ahead of the server's clock.
//
// Without EXECUTE on fencedstore.forget, the error is an [ErrRights]. Other errors are a
// [fencedstore.ErrInvalidArgument] and an ErrUnknownOutcome. After an error, the count is a lower
// bound, and calling again does no harm.
func (s *Store) Forget(ctx context.Context, age time.Duration, opts *ForgetOptions) (int64, error) {
	return forget(ctx, admin.Pgx(s.db), age, opts)
}

// Forget is [Store.Forget] for database/sql.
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
// If id is 0, Raise takes the later of the server's clock and the newest mark, and adds an hour. It
// then returns an [ErrNumbering] if any mark is not a timestamp.
//
// Raise blocks claims and new transactions while it runs. It first waits up to a minute for open
// guarded transactions. It then rewrites the marks, which takes minutes for millions of them.
//
// To shorten the rewrite, call [Store.Forget] first. Afterwards, the raised marks are too young to
// forget.
//
// The role needs EXECUTE on fencedstore.raise. After an unknown outcome, call Raise again.
func (s *Store) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.Pgx(s.db), id)
}

// Raise is [Store.Raise] for database/sql. The driver's own timeout may end the call early:
// pgdriver's default is 10 s.
func (s *SQLStore) Raise(ctx context.Context, id int64) (int64, error) {
	return admin.Raise(ctx, admin.SQL(s.pool), id)
}
