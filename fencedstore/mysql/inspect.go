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
	// ID is the newest fence that was claimed. For a resource without a mark of its own, it is
	// the floor that [SQLStore.Forget] or [SQLStore.Raise] has left, or 0.
	ID int64 `json:"id"`
	// ClaimedAt is when that was; zero for the floor.
	ClaimedAt time.Time `json:"claimed_at,omitzero"`
	// Sessions are the open transactions that a claim would wait for. Those of other accounts are
	// visible only with the PROCESS privilege.
	Sessions []Session `json:"sessions,omitempty"`
}

// Session is a connection with a guarded transaction, as SHOW PROCESSLIST has it.
type Session struct {
	// PID is the connection's ID.
	PID int64 `json:"pid"`
	// State is Sleep between statements, and otherwise the command, such as Query.
	State string `json:"state"`
	// Since is when it entered that state, to the second.
	Since time.Time `json:"since"`
	// User and Host are the account's name and the client's address.
	User string `json:"user"`
	Host string `json:"host"`
}

// Inspect returns the marks of resources, in their order. It locks nothing, and works on a replica.
// Errors are an ErrInvalidFence for a bad name, an [ErrSchema] or an [ErrRights].
func (s *SQLStore) Inspect(ctx context.Context, resources ...string) ([]Mark, error) {
	for _, resource := range resources {
		if err := fencedstore.ValidateResource(resource); err != nil {
			return nil, err
		}
	}
	return withConn(ctx, s, "inspect", func(c *conn) (all []Mark, err error) {
		if len(resources) == 0 { // which still tells whether the tables are there
			_, err = c.inspect(ctx, []string{""})
			return nil, asSetupError(err)
		}
		for chunk := range slices.Chunk(resources, maxUnion) {
			marks, err := c.inspect(ctx, chunk)
			if err != nil {
				return nil, asSetupError(err)
			}
			all = append(all, marks...)
		}
		return all, nil
	})
}

func (c *conn) inspect(ctx context.Context, resources []string) ([]Mark, error) {
	selects := make([]string, len(resources))
	for i, resource := range resources {
		selects[i] = fmt.Sprintf("SELECT %d AS i, %s AS resource, %s AS tag", i, literal(resource), c.tag(resource, "''"))
	}
	rows, err := c.QueryAll(ctx, fmt.Sprintf("SELECT r.i, COALESCE(m.fence_id, s.n), TIMESTAMPDIFF(MICROSECOND, '1970-01-01', m.claimed_at),"+
		" p.id, p.command, UNIX_TIMESTAMP() - p.time, p.user, p.host FROM (%s) r JOIN %s s ON s.name = 'floor' LEFT JOIN %s m ON m.resource = r.resource"+
		" LEFT JOIN information_schema.processlist p ON IS_USED_LOCK(CONCAT(r.tag, p.id)) = p.id ORDER BY p.id",
		strings.Join(selects, " UNION ALL "), c.state, c.marks))
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, errNoState
	}
	marks := make([]Mark, len(resources))
	for _, row := range rows {
		m := &marks[number(row[0])]
		if m.ID = number(row[1]); row[2] != "" {
			m.ClaimedAt = time.UnixMicro(number(row[2]))
		}
		if row[3] != "" {
			m.Sessions = append(m.Sessions, Session{number(row[3]), row[4], time.Unix(number(row[5]), 0), row[6], row[7]})
		}
	}
	return marks, nil
}
