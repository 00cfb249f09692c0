package admin

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgxconn"
)

// Evict ends the sessions that guard resource, and returns their process IDs.
func Evict(ctx context.Context, db pgxconn.DB, resource string) ([]int32, error) {
	call := pgerr.Call(fmt.Sprintf("evict from %q", resource))
	conn, err := pgxconn.Acquire(ctx, db)
	if err != nil {
		return nil, call.Wrap(ctx, err)
	}
	defer conn.Release()
	var pids []int32
	switch err = pgxconn.QueryRow(ctx, conn, pgsql.Evict(resource), &pids); {
	case err == nil:
		return pids, nil
	case pgerr.HasCode(err, pgerr.CodePrivilege):
		return nil, explainEvictRights(ctx, conn, err)
	case pgerr.NotCommitted(err, conn.Sent()):
		return nil, call.Wrap(ctx, pgerr.AsSetupError(err))
	}
	return nil, call.Wrap(ctx, &fencedstore.UnknownOutcomeError{Op: "evict", Err: err})
}

// explainEvictRights adds to err what to grant, if a GRANT would help. If the function's owner
// lacks the right, the server's error names that role.
func explainEvictRights(ctx context.Context, conn *pgxconn.Conn, err error) error {
	var c catalogue
	var rights *pgerr.RightsError
	if _, owner := pgerr.SQLState(err); owner != "" {
		rights = &pgerr.RightsError{Role: owner, Missing: []string{"pg_signal_backend"}}
	} else if c.read(ctx, PgxScan(conn)) == nil {
		rights = c.missingRights("evict")
	}
	if rights == nil {
		return fmt.Errorf("%w: %w", pgerr.ErrRights, err)
	}
	return fmt.Errorf("%w (%w)", rights, err)
}
