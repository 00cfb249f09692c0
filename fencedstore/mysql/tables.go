package mysql

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"strings"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/refusals"
)

// querier returns all rows of a query as strings. NULL is "".
//
// The store's statements use no placeholders, because preparing a statement costs a round trip. To
// prevent SQL injection, user input is inlined only as hexadecimal literals.
type querier interface {
	QueryAll(ctx context.Context, query string) ([][]string, error)
}

// tables names the fence tables of one database. The names include the database, so that guards and
// claims use the same tables even after a USE.
type tables struct {
	marks, state string
	database     string // the name in hexadecimal, so that the session's character set cannot alter it
}

var errNoDatabase = fmt.Errorf("%w: the connection selects no database; name one in the DSN", ErrSchema)

// currentTables returns the names of the fence tables in the connection's current database, or nil
// if no database is selected.
func currentTables(ctx context.Context, q querier) (*tables, error) {
	rows, err := q.QueryAll(ctx, "SELECT DATABASE(), HEX(DATABASE()) LIMIT 1")
	if err != nil || len(rows) == 0 || rows[0][0] == "" {
		return nil, err
	}
	prefix := "`" + strings.ReplaceAll(rows[0][0], "`", "``") + "`."
	return &tables{marks: prefix + "fenced_marks", state: prefix + "fenced_state", database: rows[0][1]}, nil
}

// tag returns an SQL expression for the name of the GET_LOCK lock that a connection holds while it
// guards resource. Package triggers must build the same name.
func (t *tables) tag(resource, connection string) string {
	return fmt.Sprintf("CONCAT('%s', %s)", t.tagPrefix(resource), connection)
}

func (t *tables) tagPrefix(resource string) string {
	// Lock names are server-wide, so include the database. Hash the result to fit the limit of 64
	// characters.
	sum := sha256.Sum256([]byte(t.database + ":" + resource))
	return fmt.Sprintf("fenced:%x:", sum[:16])
}

func literal(resource string) string { return fmt.Sprintf("X'%x'", resource) }

func holderHash(f fencedstore.Fence) string {
	return fmt.Sprintf("%X", sha256.Sum256([]byte(f.Holder)))
}

// parseInt parses an integer column. NULL is 0.
func parseInt(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// maxUnion limits the SELECTs in one UNION, because a longer UNION needs more of the server's
// stack.
const maxUnion = 64

// allRows is a LIMIT clause that keeps the session's sql_select_limit from truncating a result.
const allRows = " LIMIT 18446744073709551615"

// union combines parenthesized SELECTs into one query.
func union(selects []string) string {
	if len(selects) == 1 {
		return selects[0]
	}
	return strings.Join(selects, " UNION ALL ") + allRows
}

// mark is the newest claim of a resource.
type mark struct {
	// id is the claimed fence ID. If the resource has no row, id is zero or the ID that a first
	// claim must exceed.
	id int64
	// holder is the hash of Fence.Holder, or empty if the resource has no row.
	holder string
}

// refusal checks f against the mark m. It returns nil if f is the newest claim, and otherwise an
// error that says whether f is stale, reused or not claimed.
func (m mark) refusal(f fencedstore.Fence) error {
	switch {
	case m.id == f.ID && m.holder == holderHash(f):
		return nil
	case m.id == f.ID && m.holder == "":
		return &fencedstore.StaleError{Fence: f, Newest: m.id}
	}
	return refusals.New(f, m.id)
}

// markState is the result of readMark: a mark with its age.
type markState struct {
	mark
	connID    int64 // ID of the connection that read the mark
	ageMicros int64
}

// readMark returns the mark of a resource without locking it, and checks the session's settings.
func (t *tables) readMark(ctx context.Context, q querier, resource string) (markState, error) {
	rows, err := q.QueryAll(ctx, fmt.Sprintf("SELECT COALESCE(m.fence_id, s.n), HEX(m.holder), CONNECTION_ID(),"+
		" TIMESTAMPDIFF(MICROSECOND, m.claimed_at, UTC_TIMESTAMP(6)), %s FROM %s s LEFT JOIN %s m ON m.resource = %s WHERE s.name = 'floor'",
		sessionColumns, t.state, t.marks, literal(resource)))
	switch {
	case err != nil:
		return markState{}, asSetupError(err)
	case len(rows) == 0:
		return markState{}, errNoState
	}
	row := rows[0]
	return markState{mark{parseInt(row[0]), row[1]}, parseInt(row[2]), parseInt(row[3])}, checkSession(row[4:])
}

// sessionColumns selects the settings that checkSession validates. Every claim and guard reads them
// again, because they can change at any time.
const sessionColumns = "@@read_only, @@innodb_read_only, @@autocommit, @@completion_type"

// checkSession refuses settings that defeat a guard. values is a row of sessionColumns.
func checkSession(values []string) error {
	switch {
	case isOn(values[0]) || isOn(values[1]): // a lagging replica would accept a stale fence
		return ErrReadOnly
	// With autocommit off, the statement after a deadlock would silently begin a new, unguarded
	// transaction.
	case !isOn(values[2]):
		return fmt.Errorf("%w: autocommit is off; add autocommit=1 to the DSN, and use BeginTx", ErrUnsafe)
	case values[3] != "NO_CHAIN":
		return fmt.Errorf("%w: completion_type is %s; add completion_type=0 to the DSN", ErrUnsafe, values[3])
	}
	return nil
}

func isOn(value string) bool { return value != "" && value != "0" && value != "OFF" }
