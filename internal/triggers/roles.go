package triggers

// dependsOnRole returns an SQL condition that is true if the triggers may need a privilege that the
// account has only through a role. Those triggers would fail, because MariaDB runs triggers without
// roles.
//
// column is the column that the triggers read, or empty.
func dependsOnRole(table, column string) string {
	granted := grantedToAccount("TRIGGER", table, "")
	if column != "" {
		granted += " AND " + grantedToAccount("SELECT", table, column)
	}
	return "FALSE /*M! OR (CURRENT_ROLE() IS NOT NULL AND NOT (" + granted + ")) */" // MySQL skips the comment
}

// grantedToAccount returns an SQL condition: information_schema shows that the account itself has a
// privilege on the table. Unless column is empty, a privilege on that column counts too.
func grantedToAccount(privilege, table, column string) string {
	onTable := " WHERE table_schema = DATABASE() AND " + isTable("table_name", table)
	const from = "SELECT grantee, privilege_type FROM information_schema."
	grants := from + "user_privileges" +
		" UNION ALL " + from + "schema_privileges WHERE DATABASE() LIKE table_schema" +
		" UNION ALL " + from + "table_privileges" + onTable
	if column != "" {
		grants += " UNION ALL " + from + "column_privileges" + onTable + " AND " + isColumn(column)
	}
	return "EXISTS (SELECT 1 FROM (" + grants + ") g WHERE privilege_type = '" + privilege + "'" +
		" AND CAST(REPLACE(grantee, '''', '') AS BINARY) = CAST(CURRENT_USER() AS BINARY))"
}
