package triggers

import (
	"fmt"
	"strings"
)

// The functions in this file build the SQL expressions for Script.Obstacle. Each expression yields
// an error message (the reason) if the script must not run.
//
// Keep commas out of the messages, or users of "fenced triggers" will see them cut off. That
// command's script raises an error by assigning the message to sql_mode, which the server splits at
// commas.

// renamedTo returns an SQL check for whether the table was protected under an earlier name.
// Protecting or unprotecting it by its new name would leave the old triggers in place.
func renamedTo(table string) string {
	return reasonIf("the table was protected under another name: first unprotect that name", "triggers",
		"event_object_schema = DATABASE()",
		isTable("event_object_table", table),
		"trigger_name REGEXP _utf8mb4'"+namePattern+"'",
		"trigger_name NOT REGEXP _utf8mb4'^"+Prefix(table)+"'")
}

// renamedFrom returns an SQL check for whether another protected table used to have this name. The
// check prevents this sequence:
//  1. Table "orders" is protected, with triggers whose names derive from "orders".
//  2. It is renamed to "archive", and keeps those triggers.
//  3. Protecting a new "orders" replaces those triggers, which leaves "archive" unprotected.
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

// hasWrongType is an SQL condition for column types that the server formats differently from Go.
// The trigger and the program would build different resource names from such a value.
const hasWrongType = "(column_type LIKE '%int(%zerofill' OR CONVERT(data_type USING utf8mb4) NOT REGEXP _utf8mb4'^((tiny|small|medium|big)?int|.*char|.*text|enum|uuid)$')"

func wrongType(table, column string) string {
	return reasonIf("the column must be text or an integer without ZEROFILL", "columns",
		"table_schema = DATABASE()",
		isTable("table_name", table),
		isColumn(column),
		hasWrongType)
}

// reasonIf returns a subquery that yields reason if any row of the information_schema view meets
// all conditions, and otherwise NULL.
func reasonIf(reason, view string, conditions ...string) string {
	return fmt.Sprintf("(SELECT '%s'\n  FROM information_schema.%s WHERE %s LIMIT 1)", reason, view, strings.Join(conditions, "\n  AND "))
}

func firstOf(reasons ...string) string { return "COALESCE(" + strings.Join(reasons, ",\n") + ")" }

// isColumn returns an SQL condition that compares column_name with column, ignoring case.
func isColumn(column string) string {
	return "CAST(LOWER(column_name) AS BINARY) = CAST(LOWER(" + literal("_utf8mb4", column) + ") AS BINARY)"
}

// isTable returns an SQL condition that compares a column of information_schema with a table name.
// It honors lower_case_table_names.
func isTable(column, table string) string {
	const fold = "CAST(IF(@@lower_case_table_names, LOWER(%[1]s), %[1]s) AS BINARY)"
	return fmt.Sprintf(fold, column) + "\n    = " + fmt.Sprintf(fold, literal("_utf8mb4", table))
}
