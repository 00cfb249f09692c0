package triggers

import (
	"context"
	"database/sql"
	"regexp"
	"strings"
)

// Table has at least one of our triggers.
type Table struct {
	Name string
	// Unfinished says that the table lacks a trigger for some event, or has one too many.
	Unfinished bool
	// ByColumn says that the triggers are those of [ProtectBy].
	ByColumn bool
	// Column is the column that they read. It is empty if the account may not see their SQL.
	Column string
}

// columnReference matches the column in the SQL of requireGuard.
var columnReference = regexp.MustCompile("CONVERT\\((?:NEW|OLD)\\.`((?:[^`]|``)+)`")

// List returns the protected tables of db's database, by name. MySQL hides the triggers of tables
// on which the account lacks the TRIGGER privilege.
func List(ctx context.Context, db *sql.DB) (tables []Table, err error) {
	rows, err := db.QueryContext(ctx, "SELECT CAST(event_object_table AS BINARY) AS name,"+
		" COUNT(DISTINCT event_manipulation) <> 3 OR COUNT(*) <> 3, MAX(action_timing = 'AFTER'), CAST(MAX(action_statement) AS BINARY)"+
		" FROM information_schema.triggers WHERE event_object_schema = DATABASE() AND trigger_name REGEXP _utf8mb4'"+namePattern+"'"+
		" GROUP BY name ORDER BY name")
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var t Table
		var body sql.NullString
		if err := rows.Scan(&t.Name, &t.Unfinished, &t.ByColumn, &body); err != nil {
			return nil, err
		}
		if m := columnReference.FindStringSubmatch(body.String); m != nil {
			t.Column = strings.ReplaceAll(m[1], "``", "`")
		}
		tables = append(tables, t)
	}
	return tables, rows.Err()
}

// TypeQuery returns a query for whether [ProtectBy] would now refuse the type of the table's Column.
// It has no row if that column is gone, or hidden from the account.
func (t Table) TypeQuery() string {
	return "SELECT " + hasWrongType + " FROM information_schema.columns WHERE table_schema = DATABASE()" +
		" AND table_name = " + literal("_utf8mb4", t.Name) + " AND " + isColumn(t.Column) + " LIMIT 1"
}
