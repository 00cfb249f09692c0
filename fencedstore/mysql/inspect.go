package mysql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
)

// Mark is what the database knows about one resource.
type Mark struct {
	// ID is the newest fence that was claimed. For a resource without a mark, it is the ID that a
	// claim must exceed: 0, unless [SQLStore.Forget] or [SQLStore.Raise] has raised that floor.
	ID int64 `json:"id"`
	// ClaimedAt is when the fence was claimed. It is zero if the resource has no mark.
	ClaimedAt time.Time `json:"claimed_at,omitzero"`
	// Sessions are the open transactions that a claim would wait for. Those of other accounts are
	// visible only with the PROCESS privilege.
	Sessions []Session `json:"sessions,omitempty"`
}

// Inspect returns one Mark for each resource, in argument order. It locks nothing, and works on a
// replica. It can fail with [ErrSchema] or [ErrRights], or with ErrInvalidFence if a resource name
// is invalid.
func (s *SQLStore) Inspect(ctx context.Context, resources ...string) ([]Mark, error) {
	for _, resource := range resources {
		if err := fencedstore.ValidateResource(resource); err != nil {
			return nil, err
		}
	}
	return withConn(ctx, s, "inspect", func(c *conn) (all []Mark, err error) {
		if len(resources) == 0 { // query anyway, so that missing tables are reported
			_, err = c.inspect(ctx, nil, []string{""})
			return nil, err
		}
		processes, err := c.processes(ctx)
		if err != nil {
			return nil, err
		}
		for chunk := range slices.Chunk(resources, maxUnion) {
			marks, err := c.inspect(ctx, processes, chunk)
			if err != nil {
				return nil, err
			}
			all = append(all, marks...)
		}
		return all, nil
	})
}

func (c *conn) inspect(ctx context.Context, processes []process, resources []string) ([]Mark, error) {
	selects := make([]string, len(resources))
	for i, resource := range resources {
		selects[i] = fmt.Sprintf("SELECT %d AS i, %s AS resource", i, literal(resource))
	}
	rows, err := c.QueryAll(ctx, fmt.Sprintf("SELECT COALESCE(m.fence_id, s.n), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', m.claimed_at)"+
		" FROM (%s) r JOIN %s s ON s.name = 'floor' LEFT JOIN %s m ON m.resource = r.resource ORDER BY r.i"+allRows,
		strings.Join(selects, " UNION ALL "), c.state, c.marks))
	switch {
	case err != nil:
		return nil, asSetupError(err)
	case len(rows) == 0:
		return nil, errNoState
	}
	sessions, err := c.guardSessions(ctx, processes, resources...)
	if err != nil {
		return nil, err
	}
	marks := make([]Mark, len(resources))
	for i, row := range rows {
		marks[i] = Mark{ID: parseInt(row[0]), Sessions: sessions[i]}
		if row[1] != "" {
			marks[i].ClaimedAt = time.UnixMicro(parseInt(row[1]))
		}
	}
	return marks, nil
}
