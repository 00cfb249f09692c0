package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// Evict ends the server sessions that have a guarded transaction open on the
// resource. It returns their process IDs, which may be
// none. Their transactions are rolled back, or, where COMMIT is under way already, have
// an unknown outcome. Other sessions are left alone; so are claims that wait, and
// prepared transactions, which have no session: see BusyError.Prepared.
//
// A lock holder's claim evicts by itself: see [Options].EvictAfter. Evict is for operators,
// and for claims without a lease: on a [BusyError], evict and claim again. It evicts any
// holder, so never call it while the current one is healthy. A session that ends its
// transaction between the last check and the signal is hit in its next one.
//
// It needs more rights than the other methods: the role needs EXECUTE on
// fencedstore.evict, and the owner of the schema must be a member of pg_signal_backend,
// unless all sessions are its own. When a right is missing, nobody is evicted and the
// error is an [ErrRights]: a *[RightsError] where a GRANT would do. A bad name is an
// ErrInvalidFence. An ErrUnknownOutcome means that the answer did not arrive; evicting
// again is safe.
func (s *Store) Evict(ctx context.Context, resource string) ([]int32, error) {
	if err := fencedstore.ValidateResource(resource); err != nil {
		return nil, err
	}
	c := call{ctx, fmt.Sprintf("evict from %q", resource)}
	ss, err := s.session(ctx)
	if err != nil {
		return nil, c.failed(err)
	}
	defer ss.release()
	var pids []int32
	b := &pgx.Batch{}
	b.Queue(evictSQL, encodeResource(resource)).QueryRow(func(row pgx.Row) error { return row.Scan(&pids) })
	err = ss.SendBatch(ctx, b).Close()
	switch {
	case err == nil:
		return pids, nil
	case hasCode(err, codePrivilege):
		return nil, ss.evictRights(ctx, err)
	case notDone(err, ss.sent()):
		return nil, c.failed(unready(err))
	}
	return nil, c.failed(&fencedstore.UnknownOutcomeError{Op: "evict", Err: err})
}

// evictRights adds to err, of a missing right, what to grant, if a GRANT would help. If
// the function's owner lacks the right, the server's error names that role.
func (ss *session) evictRights(ctx context.Context, err error) error {
	var c catalogue
	var rights *RightsError
	if _, owner := sqlState(err); owner != "" {
		rights = &RightsError{Role: owner, Missing: []string{"pg_signal_backend"}}
	} else if c.read(ctx, pgxScan(ss)) == nil {
		rights = c.missing("evict")
	}
	if rights == nil {
		return fmt.Errorf("%w: %w", ErrRights, err)
	}
	return fmt.Errorf("%w (%w)", rights, err)
}
