package triggers

import "strings"

// ourBody is a regular expression that recognizes the body of our triggers by the first and last
// lines of guardCheck.
const ourBody = "^BEGIN[[:space:]]+IF NOT .IS_USED_LOCK.CONCAT..fenced:(?s:.*)= message.[[:space:]]+END.[[:space:]]+END IF.[[:space:]]+END$"

// Strays returns a query for the names of a table's triggers that a tool has renamed, as gh-ost does
// when it copies the table. A [Script] neither replaces nor drops these triggers.
func Strays(table string) string {
	scriptName := "trigger_name REGEXP _utf8mb4'^" + Prefix(table) + "(" + strings.Join(events, "|") + ")(" + standIn + ")?$'"
	madeForTable := "trigger_name REGEXP _utf8mb4'^" + Prefix(table) + "'"
	guardsTable := isTable("event_object_table", table) + "\n    AND CONVERT(action_statement USING utf8mb4) REGEXP _utf8mb4'" + ourBody + "'"
	return "SELECT CAST(CONVERT(trigger_name USING utf8mb4) AS BINARY) FROM information_schema.triggers WHERE event_object_schema = DATABASE()" +
		"\n  AND NOT (" + scriptName + ")" +
		"\n  AND (" + madeForTable + " OR (" + guardsTable + "))"
}

// StraysObstacle returns an SQL expression that yields an error message if [Strays] finds renamed
// triggers, and otherwise NULL. The "fenced triggers" command adds this check to its output,
// because a static script cannot drop triggers whose names it does not know.
func StraysObstacle(table string) string {
	const reason = "a tool has renamed the fence triggers of this table: find them with SHOW TRIGGERS and drop them"
	return "IF(EXISTS (" + Strays(table) + "),\n  '" + reason + "', NULL)"
}
