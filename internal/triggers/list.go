package triggers

import (
	"context"
	"database/sql"
)

// Table describes a protected table: one with at least one of our triggers.
type Table struct {
	Name string
	// Unfinished says that the table lacks a trigger for some event, or has one too many.
	Unfinished bool
}

// List returns the protected tables of db's database, by name. MySQL hides the triggers of tables
// on which the account lacks the TRIGGER privilege.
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
