package triggers

import (
	"context"
	"database/sql"
	"regexp"
)

// columnReference extracts the column's name from the body of a ProtectBy trigger. It does not
// match a name that contains a backtick, because MySQL garbles such a name in information_schema.
var columnReference = regexp.MustCompile("CONVERT\\(NEW\\.`([^`]+)` USING")

// Columns maps each table that [ProtectBy] protects to the column that names a row's resource. The
// value is empty if the column is unknown, as when the account may not see the triggers' SQL.
func Columns(ctx context.Context, db *sql.DB) (map[string]string, error) {
	rows, err := db.QueryContext(ctx, "SELECT CAST(event_object_table AS BINARY), CAST(action_statement AS BINARY) FROM information_schema.triggers"+
		" WHERE event_object_schema = DATABASE() AND action_timing = 'AFTER' AND trigger_name REGEXP _utf8mb4'"+namePattern+"insert'")
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	columns := make(map[string]string)
	for rows.Next() {
		var table string
		var body sql.NullString
		if err := rows.Scan(&table, &body); err != nil {
			return nil, err
		}
		columns[table] = ""
		if m := columnReference.FindStringSubmatch(body.String); m != nil {
			columns[table] = m[1]
		}
	}
	return columns, rows.Err()
}

// WrongTypeQuery returns a query for whether [ProtectBy] would refuse the type of a column. It has
// no row if the column is gone, or hidden from the account.
func WrongTypeQuery(table, column string) string {
	return "SELECT " + hasWrongType + " FROM information_schema.columns WHERE table_schema = DATABASE()" +
		" AND table_name = " + literal("_utf8mb4", table) + " AND " + isColumn(column) + " LIMIT 1"
}
