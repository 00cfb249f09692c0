package postgres

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/fencedstore"
)

// inspectVersion is the oldest schema with the function marks.
const inspectVersion = 6

// Mark is what the database knows about one resource.
type Mark struct {
	// ID is the newest fence that was claimed. For a resource without a mark of its own, it is
	// the floor that [Store.Forget] or [Store.Raise] has left, or 0.
	ID int64 `json:"id"`
	// ClaimedAt is when that was; zero for the floor.
	ClaimedAt time.Time `json:"claimed_at,omitzero"`
	// Sessions are the open transactions that a claim would wait for, oldest first.
	Sessions []Session `json:"sessions,omitempty"`
}

// Session is a transaction that is open on a resource. State, Since and Application are those of
// pg_stat_activity, and zero where the schema's owner may not see them.
type Session struct {
	// PID is the server process; 0 for a prepared transaction.
	PID         int32     `json:"pid,omitempty"`
	State       string    `json:"state,omitempty"`
	Since       time.Time `json:"since,omitzero"`
	Application string    `json:"application_name,omitempty"`
	// Prepared is the name of a prepared transaction.
	Prepared string `json:"prepared,omitempty"`
}

// Inspect returns the marks of resources, in their order and in one round trip. It needs schema 6
// ([ErrSchema]) and EXECUTE on fencedstore.marks ([ErrRights]).
func (s *Store) Inspect(ctx context.Context, resources ...string) ([]Mark, error) {
	names := make([]string, len(resources))
	for i, resource := range resources {
		if err := fencedstore.ValidateResource(resource); err != nil {
			return nil, err
		}
		names[i] = encodeResource(resource)
	}
	marks, err := queryAll(ctx, s.db, pgx.RowTo[Mark], "select to_json(m) from fencedstore.marks($1::text::text[]) m", arrayLiteral(names))
	if hasCode(err, codeNoFunction) || hasCode(err, codeNoSchema) {
		return nil, &SchemaError{Want: inspectVersion}
	}
	if err != nil {
		return nil, fmt.Errorf("postgres: inspect: %w", unready(err))
	}
	return marks, nil
}

// ProtectedTable is a table with the triggers of [Protect] or [ProtectBy].
type ProtectedTable struct {
	// Name is qualified and quoted as SQL needs it.
	Name string
	// OnTrial says that unguarded writes are only recorded.
	OnTrial bool
	// Disabled says that a trigger does not fire in ordinary sessions.
	Disabled bool
	// Removable says that the connected role could replace or drop the triggers.
	Removable bool
}

// protectedSQL reads the statement triggers, whose last argument is the mode.
const protectedSQL = `
select t.tgrelid::regclass::text,
       bool_or(right(encode(t.tgargs, 'escape'), 8) = E'warn\\000'),
       bool_or(t.tgenabled not in ('O', 'A')),
       bool_or(pg_has_role(c.relowner, 'usage') or has_table_privilege(c.oid, 'trigger'))
  from pg_trigger t join pg_proc p on p.oid = t.tgfoid join pg_class c on c.oid = t.tgrelid
 where p.pronamespace = to_regnamespace('fencedstore') and p.proname ~ '^(enforce$|rows_byh?_)' and t.tgtype & 1 = 0
 group by 1 order by 1`

// ProtectedTables lists the protected tables and partitions by name. It needs no rights.
func (s *Store) ProtectedTables(ctx context.Context) ([]ProtectedTable, error) {
	tables, err := queryAll(ctx, s.db, pgx.RowToStructByPos[ProtectedTable], protectedSQL)
	if err != nil {
		return nil, fmt.Errorf("postgres: list protected tables: %w", err)
	}
	return tables, nil
}

func queryAll[T any](ctx context.Context, db sender, scan pgx.RowToFunc[T], sql string, args ...any) (all []T, err error) {
	if err := live(ctx); err != nil {
		return nil, err
	}
	b := &pgx.Batch{}
	b.Queue(sql, args...).Query(func(rows pgx.Rows) (err error) {
		all, err = pgx.CollectRows(rows, scan)
		return err
	})
	err = db.SendBatch(ctx, b).Close()
	return all, err
}
