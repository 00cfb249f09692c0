package triggers

import (
	"fmt"
	"strings"
)

// The functions of this file return SQL for Script.Obstacle. A reason has no comma, where the
// server's message about sql_mode would end.

// renamedTo finds triggers on the table that were made for another name, and would stay.
func renamedTo(table string) string {
	return reasonIf("the table was protected under another name: first unprotect that name", "triggers",
		"event_object_schema = DATABASE()",
		isTable("event_object_table", table),
		"trigger_name REGEXP _utf8mb4'"+namePattern+"'",
		"trigger_name NOT REGEXP _utf8mb4'^"+Prefix(table)+"'")
}

// renamedFrom finds triggers that were made for this name, and that another table would lose.
func renamedFrom(table string) string {
	return reasonIf("a renamed table still has the triggers of this name: unprotect this name and then protect both tables", "triggers",
		"event_object_schema = DATABASE()",
		"NOT ("+isTable("event_object_table", table)+")",
		"trigger_name REGEXP _utf8mb4'^"+Prefix(table)+"'")
}

func notInnoDB(table string) string {
	return reasonIf("only a table in InnoDB can be protected by a column", "tables",
		"table_schema = DATABASE()",
		isTable("table_name", table),
		"engine <> 'InnoDB'")
}

// hasWrongType is true for a column that the server does not print as Go does.
const hasWrongType = "(column_type LIKE '%int(%zerofill' OR CONVERT(data_type USING utf8mb4) NOT REGEXP _utf8mb4'^((tiny|small|medium|big)?int|.*char|.*text|enum|uuid)$')"

func wrongType(table, column string) string {
	return reasonIf("the column must be text or an integer without ZEROFILL", "columns",
		"table_schema = DATABASE()",
		isTable("table_name", table),
		isColumn(column),
		hasWrongType)
}

// reasonIf is reason if a row of a view of information_schema meets all conditions, and otherwise NULL.
func reasonIf(reason, view string, conditions ...string) string {
	return fmt.Sprintf("(SELECT '%s'\n  FROM information_schema.%s WHERE %s LIMIT 1)", reason, view, strings.Join(conditions, "\n  AND "))
}

func firstOf(reasons ...string) string { return "COALESCE(" + strings.Join(reasons, ",\n") + ")" }

// isColumn compares column_name with a name, in which case never matters.
func isColumn(column string) string {
	return "CAST(LOWER(column_name) AS BINARY) = CAST(LOWER(" + literal("_utf8mb4", column) + ") AS BINARY)"
}

// isTable compares a column of information_schema with a name, as the server compares names of tables.
func isTable(column, table string) string {
	const fold = "CAST(IF(@@lower_case_table_names, LOWER(%[1]s), %[1]s) AS BINARY)"
	return fmt.Sprintf(fold, column) + "\n    = " + fmt.Sprintf(fold, literal("_utf8mb4", table))
}
