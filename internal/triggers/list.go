package triggers

import (
	"context"
	"database/sql"
)

// Table describes a protected table: one with at least one of our triggers.
type Table struct {
	Name string
	// Unfinished is true if a trigger is missing or a temporary copy is left over, as when Protect
	// fails midway.
	Unfinished bool
}

// List returns the protected tables in db's database, sorted by name. It misses tables on which the
// account lacks the TRIGGER privilege, because MySQL hides their triggers.
func List(ctx context.Context, db *sql.DB) (tables []Table, err error) {
	rows, err := db.QueryContext(ctx, "SELECT CAST(event_object_table AS BINARY) AS name,"+
		" COUNT(DISTINCT event_manipulation) <> 3 OR COUNT(*) <> 3"+
		" FROM information_schema.triggers WHERE event_object_schema = DATABASE() AND trigger_name REGEXP _utf8mb4'"+namePattern+"'"+
		" GROUP BY name ORDER BY name")
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var t Table
		if err := rows.Scan(&t.Name, &t.Unfinished); err != nil {
			return nil, err
		}
		tables = append(tables, t)
	}
	return tables, rows.Err()
}
