package mysql

import (
	"context"
	"fmt"

	"github.com/fenced-go/fenced/fencedstore"
)

// Evict kills any connections that have a guarded transaction open on the resource, and returns
// their IDs. Their transactions are rolled back, or have an unknown outcome if COMMIT is already
// under way.
//
// A lock holder's claim evicts automatically: see [Options].EvictAfter. Evict is for operators, and
// for claims without a lease: on a [BusyError], evict and claim again. It evicts even the current
// holder, so never call it while that holder is healthy.
//
// An account may kill its own connections. For those of other accounts it needs PROCESS and
// CONNECTION_ADMIN, or gets an [ErrRights]. An invalid resource name returns ErrInvalidFence.
//
// These limits apply to automatic eviction too:
//
//   - On MySQL 8 and newer, killing a connection of an account with SYSTEM_USER needs that
//     privilege.
//   - RDS cannot grant CONNECTION_ADMIN. Instead, get the session's ID from [SQLStore.Inspect],
//     and run CALL mysql.rds_kill(ID). Or set [ConnectorOptions].IdleTimeout to end idle sessions.
//   - Eviction looks for connections that hold a named lock with the prefix "fenced:". So it
//     misses a transaction that has called RELEASE_ALL_LOCKS().
//   - KILL ends a whole connection. If the connection starts other work between the last check and
//     the KILL, that work is ended instead.
func (s *SQLStore) Evict(ctx context.Context, resource string) ([]int64, error) {
	if err := fencedstore.ValidateResource(resource); err != nil {
		return nil, err
	}
	return withConn(ctx, s, "evict", func(c *conn) ([]int64, error) {
		// Try twice, because a transaction may begin or end between our queries.
		for range 2 {
			processes, err := c.processes(ctx)
			if err != nil {
				return nil, err
			}
			ids, err := c.guardIDs(ctx, processes, resource)
			if err != nil {
				return nil, err
			}
			if len(ids) > 0 {
				return c.kill(ctx, resource, ids, func() (bool, error) { return true, nil })
			}
			if locked, err := c.isLocked(ctx, resource); !locked {
				return nil, asSetupError(err)
			}
		}
		// The row is locked, but we found no connection to kill. The account probably lacks the
		// privilege to see that connection.
		return nil, fmt.Errorf("%w: a transaction that this account cannot see has locked the mark: %s", ErrRights, evictGrant)
	})
}

func (c *conn) isLocked(ctx context.Context, resource string) (bool, error) {
	query := "SELECT 1 FROM " + c.marks + " WHERE resource = " + literal(resource)
	if rows, err := c.QueryAll(ctx, query); len(rows) == 0 {
		return false, err
	}
	rows, err := c.QueryAll(ctx, query+" FOR UPDATE SKIP LOCKED")
	return err == nil && len(rows) == 0, err
}

// kill kills each connection in ids that still guards resource, and stops once allowed returns
// false. There is a race: a connection that starts other work between the check and KILL is killed
// anyway.
func (c *conn) kill(ctx context.Context, resource string, ids []int64, allowed func() (bool, error)) (killed []int64, denied error) {
	for _, id := range ids {
		if ok, err := allowed(); !ok {
			return killed, err
		}
		rows, err := c.QueryAll(ctx, "SELECT IS_USED_LOCK("+c.tag(resource, fmt.Sprint(id))+") LIMIT 1")
		if err != nil {
			return killed, err
		}
		if rows[0][0] == "" {
			continue
		}
		switch _, err := c.exec(ctx, fmt.Sprintf("KILL %d", id)); {
		case err == nil:
			killed = append(killed, id)
		case hasCode(err, codeKillDenied):
			denied = fmt.Errorf("%w to end connection %d of another account: %s", ErrRights, id, evictGrant)
		case !hasCode(err, codeNoConnection):
			return killed, err
		}
	}
	return killed, denied
}
