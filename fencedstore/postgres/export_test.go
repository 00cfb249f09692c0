package postgres

var (
	EncodeResource = encodeResource
	Refused        = refused
	Outcome        = outcome
)

// Sent returns the statements that need something of the schema; those for rows are for
// the table account, its key id and its column balance.
func Sent() map[string]string {
	rows := &RowTable{table: `"account"`, key: []string{"id"}}
	st := &rowStatement{columns: []string{"balance"}, first: 4}
	return map[string]string{
		"claim": claimSQL, "guard": guardSQL, "guard_caller": outsideSavepoints(guardSQL), "guard_many": guardManySQL,
		"claim_many": claimManySQL, "take_over": takeOverSQL, "signal": signalSQL, "protected": protectedSQL,
		"guard_optional": guardOptionalSQL, "guard_optional_args": guardOptionalArgsSQL, "guard_optional_large": guardOptionalLargeSQL, "same_tx": sameTxSQL,
		"holders": holdersSQL, "evict": evictSQL, "forget": forgetSQL, "once": onceSQL, "check": checkSQL,
		"protect": protectSQL, "protect_by": protectBySQL, "unprotect": unprotectSQL, "fence_rows": fenceRowsSQL,
		"row_claim": rows.update("", "true"), "row_update": rows.update(st.assignments(), "not fence_deleted"),
		"row_upsert": rows.upsert(st), "row_delete": rows.update("fence_deleted = true, ", "true"),
	}
}
