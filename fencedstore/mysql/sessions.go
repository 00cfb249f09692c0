package mysql

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Session describes a connection with an open guarded transaction. The data comes from SHOW
// PROCESSLIST.
type Session struct {
	// PID is the connection's ID.
	PID int64 `json:"pid"`
	// State is Sleep between statements, and otherwise the command, such as Query.
	State string `json:"state"`
	// Since is when the connection entered State, to the second.
	Since time.Time `json:"since"`
	// User is the account's name.
	User string `json:"user"`
	// Host is the client's address.
	Host string `json:"host"`
}

// process is any connection that the account can see.
type process struct {
	Session
	statement string // the first 100 characters of the running statement
}

// processes lists the connections by ID. It avoids information_schema.processlist: MySQL fails
// every query of that table while some statement has an emoji or a binary argument.
func (c *conn) processes(ctx context.Context) ([]process, error) {
	rows, err := c.QueryAll(ctx, "SHOW PROCESSLIST") // Id, User, Host, db, Command, Time, State, Info
	list := make([]process, len(rows))
	now := time.Now().Truncate(time.Second)
	for i, row := range rows {
		since := now.Add(-time.Duration(parseInt(row[5])) * time.Second)
		list[i] = process{Session{PID: parseInt(row[0]), State: row[4], Since: since, User: row[1], Host: row[2]}, row[7]}
	}
	slices.SortFunc(list, func(a, b process) int { return cmp.Compare(a.PID, b.PID) })
	return list, err
}

// guardSessions returns, for each resource, the sessions that guard it. Pass at most maxUnion
// resources.
func (c *conn) guardSessions(ctx context.Context, processes []process, resources ...string) ([][]Session, error) {
	tags := make([]string, len(resources))
	for i, resource := range resources {
		tags[i] = fmt.Sprintf("SELECT %d AS i, '%s' AS tag", i, c.tagPrefix(resource))
	}
	sessions := make([][]Session, len(resources))
	for chunk := range slices.Chunk(processes, 4*maxUnion) {
		ids := make([]string, len(chunk))
		for i, p := range chunk {
			ids[i] = fmt.Sprintf("SELECT %d AS i, %d AS id", i, p.PID)
		}
		// Look for the named lock that each guard holds. The server's list of lock waits would need
		// an extra privilege, and on MariaDB includes unrelated sessions.
		rows, err := c.QueryAll(ctx, fmt.Sprintf("SELECT r.i, p.i FROM (%s) r, (%s) p WHERE IS_USED_LOCK(CONCAT(r.tag, p.id)) = p.id ORDER BY p.i"+allRows,
			strings.Join(tags, " UNION ALL "), strings.Join(ids, " UNION ALL ")))
		if err != nil {
			return nil, err
		}
		for _, row := range rows {
			i := parseInt(row[0])
			sessions[i] = append(sessions[i], chunk[parseInt(row[1])].Session)
		}
	}
	return sessions, nil
}

// guardIDs returns the IDs of the connections that guard resource.
func (c *conn) guardIDs(ctx context.Context, processes []process, resource string) (ids []int64, err error) {
	sessions, err := c.guardSessions(ctx, processes, resource)
	if err != nil {
		return nil, err
	}
	for _, s := range sessions[0] {
		ids = append(ids, s.PID)
	}
	return ids, nil
}
