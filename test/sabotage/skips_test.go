package sabotage_test

// A store may skip a fence check if the check is redundant. These mutations make it skip a check
// that is needed.
var skips = []sabotage{
	{
		name:   "a store of an unknown type may lead here",
		file:   "fencedstore/internal/txguard/lock.go",
		text:   "return !isOurs || name == string(pkg) || !slices.Contains(storePackages, name)",
		by:     "return isOurs && name == string(pkg)",
		caught: []catch{{nestingPkg, "TestClaimOfAnotherProcessIsLookedUp"}},
	},
	{
		name:   "a lock of a remote service may lead here",
		file:   "fencedstore/internal/txguard/lock.go",
		text:   " || !slices.Contains(storePackages, name)",
		caught: []catch{{nestingPkg, "TestLockOfAServiceInAnotherProcessGuardsATransaction"}},
	},
	{
		name:   "a fence without its stores may be claimed here",
		file:   "fencedstore/internal/txguard/lock.go",
		text:   "!l.hasOrigin || ",
		caught: []catch{{nestingPkg, "TestEveryLockGuardsEveryWrite/pgxpool/an_HTTP_caller"}},
	},
	{
		name:   "Postgres notes a claim by hand",
		file:   "fencedstore/postgres/internal/claim/claim.go",
		text:   "txguard.NoteClaim(ctx, pgerr.Package, f)",
		by:     "_ = txguard.NoteClaim",
		caught: []catch{{nestingPkg, "TestEveryLockGuardsEveryWrite/pgxpool/a_claim_by_hand"}},
	},
	{
		name:   "a claim that the snapshot hides is looked up",
		file:   "fencedstore/postgres/internal/pgguard/snapshot.go",
		text:   "err != nil || claimed[i]",
		by:     "err != nil || (false && claimed[i])",
		caught: []catch{{nestingPkg, "TestEveryLockGuardsEveryWrite/pgx/a_Locker"}},
	},
	{
		name:   "a failed lookup proves nothing",
		file:   "fencedstore/postgres/internal/pgguard/snapshot.go",
		text:   "err != nil || claimed[i]",
		by:     "err == nil && claimed[i]",
		caught: []catch{{nestingPkg, "TestOnlyADoubtfulLockNeedsASecondConnection"}},
	},
	{
		name:   "a fence that needs no lookup is checked beside one that does",
		file:   "fencedstore/postgres/internal/pgguard/snapshot.go",
		text:   "optional = append(optional, f)",
		caught: []catch{{nestingPkg, "TestOlderLockIsCheckedBesideALookedUpOne"}},
	},
	{
		name:   "a savepoint that is sent ahead of the guard counts",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "if next.Savepoints {",
		by:     "if false {",
		caught: []catch{{postgresPkg, "TestWrappersOnRepo/SavepointBeforeATableLockKeepsTheFence"}},
	},
	{
		name:   "row mode checks the fence of a leader",
		file:   "fencedstore/postgres/internal/rowmode/table.go",
		text:   "guard := pgsql.Guard(fs, 0)",
		by:     "guard := pgsql.Guard(txguard.Fences{}, 0)",
		caught: []catch{{nestingPkg, "TestEveryLockGuardsEveryWrite/pgxpool/a_leader"}},
	},
	{
		name:   "a row write needs a claim",
		file:   "fencedstore/postgres/internal/pgsql/row.go",
		text:   "if r.NeedsClaim {",
		by:     "if false {",
		caught: []catch{{postgresPkg, "TestRowWriteWithoutAClaimLosesNoUpdate"}},
	},
	{
		name:   "a lock guards a job on a bare pool",
		file:   "fencedstore/postgres/internal/pgxtx/job.go",
		text:   "if !db.IsRepo {",
		by:     "if false {",
		caught: []catch{{nestingPkg, "TestStaleHolderChangesNoJob"}},
	},
	{
		name:   "a leader excuses only an unrelated inner lock",
		file:   "fencedstore/internal/txguard/fences.go",
		text:   "return inner.seemsElsewhere()",
		by:     "return true",
		caught: []catch{{nestingPkg, "TestLostMarkOfALeadersInnerLockIsNoticed"}},
	},
	{
		name:   "no guard is retired after unseen SQL",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "case !t.unseenSQL:",
		by:     "case true:",
		caught: []catch{{nestingPkg, "TestReleasedLockStillGuardsARepoAfterUnseenSQL"}},
	},
	{
		name:   "the commit checks a guard that is no longer resent",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "if g.status == deferred {",
		by:     "if g.status == deferred && false {",
		caught: []catch{{nestingPkg, "TestGuardThatIsNoLongerResentIsStillChecked"}},
	},
	{
		name:   "a COMMIT counts before its rows are closed",
		file:   "fencedstore/internal/sqlwrap/statement.go",
		text:   "c.tx.endedBySQL = true",
		caught: []catch{{nestingPkg, "TestFenceIsRefusedAfterACommitWhoseRowsAreOpen"}},
	},
}
