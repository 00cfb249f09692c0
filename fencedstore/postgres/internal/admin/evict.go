package admin

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgerr"
	"github.com/fenced-go/fenced/fencedstore/postgres/internal/pgsql"
	"github.com/fenced-go/fenced/internal/panics"
	"github.com/fenced-go/fenced/internal/shorten"
)

// Evict ends the sessions that guard resource, and returns their process IDs.
func Evict(ctx context.Context, db Client, resource string) ([]int32, error) {
	if err := fencedstore.ValidateResource(resource); err != nil {
		return nil, err
	}
	call := pgerr.Call(fmt.Sprintf("evict from %q", shorten.Text(resource)))
	conn, err := acquire(ctx, db)
	if err != nil {
		return nil, call.Wrap(ctx, err)
	}
	defer panics.CleanUp(conn.release)
	var pids []int32
	switch err = conn.query(ctx, pgsql.Evict(resource), func(r row) error { return scanJSON(r, &pids) }); {
	case err == nil:
		return pids, nil
	case pgerr.HasCode(err, pgerr.CodePrivilege):
		return nil, explainEvictRights(ctx, conn, err)
	case pgerr.NotCommitted(err, conn.sent()):
		return nil, call.Wrap(ctx, pgerr.AsSetupError(err))
	}
	return nil, call.Wrap(ctx, &fencedstore.UnknownOutcomeError{Op: "evict", Err: err})
}

// explainEvictRights turns a permission error of fencedstore.evict into an error that names the
// missing grants.
func explainEvictRights(ctx context.Context, conn querier, err error) error {
	// fencedstore.evict runs with its owner's privileges. If the owner may not end the sessions,
	// the function puts the owner's name in the error's detail field.
	if _, owner := pgerr.SQLState(err); owner != "" {
		return fmt.Errorf("%w (%w)", pgerr.New.Rights(owner, []string{"pg_signal_backend"}), err)
	}
	return explainRights(ctx, conn, "evict", fmt.Errorf("%w: %w", pgerr.ErrRights, err))
}
