package sabotage_test

// sabotage removes one piece that protects: in copies of a file, or of all that a
// pattern matches, a text is replaced wherever it is.
type sabotage struct {
	name string // of the piece
	file string
	text string
	by   string
	// caught lists what must fail then: a test in a package. One is enough to
	// protect the piece; each is shown to.
	caught []catch
}

type catch struct{ pkg, test string }

const (
	lockPkg     = "./fencedlock"
	leasePkg    = "./fencedlock/internal/lease"
	nodePkg     = "./fencedlock/internal/redisnode"
	postgresPkg = "./fencedstore/postgres"
	s3Pkg       = "./fencedstore/s3compat"
	faultsPkg   = "./test/faults"
	driversPkg  = "./test/drivers"
	everySQL    = "migrations/*.sql" // a later migration may define a function anew
)

// sabotages are the pieces that the promise stands on.
var sabotages = []sabotage{
	{
		name:   "the release compares the holder",
		file:   "fencedlock/internal/redisnode/scripts/release.lua",
		text:   "if string.sub(lock, 1, #ARGV[1] + 1) ~= ARGV[1] .. ':' then return 'taken' end",
		caught: []catch{{lockPkg, "TestLateReleaseDoesNotTouchTheSuccessor"}},
	},
	{
		name:   "the renewal compares the holder",
		file:   "fencedlock/internal/redisnode/scripts/renew.lua",
		text:   "if lock ~= ARGV[1] then return 'taken' end",
		caught: []catch{{nodePkg, "TestScriptsAgreeWithTheModel"}},
	},
	{
		name:   "the renewal never makes the lock again",
		file:   "fencedlock/internal/redisnode/scripts/renew.lua",
		text:   "if not lock then return 'absent' end",
		by:     "if not lock then redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2]) return 'renewed' end",
		caught: []catch{{nodePkg, "TestScriptsAgreeWithTheModel"}},
	},
	{
		name:   "a fence is told only to who is known to listen",
		file:   "fencedlock/internal/redisnode/scripts/grant.lua",
		text:   "tell(sure, waker, '?')",
		by:     "tell(sure, waker, holder .. ' ' .. fence .. spare)",
		caught: []catch{{lockPkg, "TestListenerAtAReplicaHearsNoFence"}},
	},
	{
		name:   "a fence is above the counter, not level with it",
		file:   "fencedlock/internal/redisnode/scripts/grant.lua",
		text:   "redis.call('INCR', KEYS[2])",
		caught: []catch{{lockPkg, "TestFenceIsExactWhereverTheCounterStands"}},
	},
	{
		name:   "a fence is above the clock",
		file:   "fencedlock/internal/clock/clock.go",
		text:   "return max(int64(i.Wall/time.Microsecond), 0) + 1",
		by:     "return 1",
		caught: []catch{{lockPkg, "TestFlushedRedisStillIssuesHigherFences"}},
	},
	{
		name:   "stores claim before Acquire returns",
		file:   "fencedlock/claim.go",
		text:   "len(a.lock.stores) > 0",
		by:     "len(a.lock.stores) < 0",
		caught: []catch{{lockPkg, "TestEveryStoreHasClaimedWhenAcquireReturns"}},
	},
	{
		name:   "the floor",
		file:   "fencedlock/claim.go",
		text:   "a.req.MinFence = mark + 1",
		by:     "a.req.MinFence = 0",
		caught: []catch{{lockPkg, "TestStoreThatKnowsANewerFenceHealsTheLock"}, {".", "TestFloorHealsAfterDataLossWithAClockFarBehind"}},
	},
	{
		name:   "the margin of the lease",
		file:   "fencedlock/internal/lease/validity.go",
		text:   "return ttl/100 + 2*time.Millisecond",
		by:     "return 0 * ttl",
		caught: []catch{{leasePkg, "TestLeaseEndsEarlierHereThanInARedisWhoseClockIsFast"}},
	},
	{
		name:   "a lease counts from before the send",
		file:   "fencedlock/request.go",
		text:   "cmp.Or(result.Reply.SentAt, sent)",
		by:     "cmp.Or(result.Reply.SentAt, l.now())",
		caught: []catch{{lockPkg, "TestLeaseCountsFromBeforeTheSend"}},
	},
	{
		name:   "the worse of two clocks",
		file:   "fencedlock/internal/lease/validity.go",
		text:   "elapsed := max(now.Mono-v.Start.Mono, now.Wall-v.Start.Wall)",
		by:     "elapsed := now.Mono - v.Start.Mono",
		caught: []catch{{leasePkg, "TestTheFurtherClockCounts"}},
	},
	{
		name:   "the first lease is short",
		file:   "fencedlock/internal/redisnode/scripts/grant.lua",
		text:   "if tonumber(ttl) > 500 then ttl = '500' end",
		caught: []catch{{lockPkg, "TestGrantToAWaiterIsAFirstLease"}},
	},
	{
		name:   "renewals bypass a silent pool",
		file:   "fencedlock/internal/redisnode/renew.go",
		text:   "c.Options().MaxActiveConns > 0",
		by:     "c.Options().MaxActiveConns >= 0",
		caught: []catch{{lockPkg, "TestOutageOfAllIdleConnectionsLosesNoLock"}},
	},
	{
		name:   "failures reload the slot map",
		file:   "fencedlock/internal/redisnode/failover.go",
		text:   "maxReloads = 16",
		by:     "maxReloads = 0",
		caught: []catch{{lockPkg, "TestClusterClientLeavesAnIsolatedPrimary"}},
	},
	{
		name:   "a waiter leaves its place to the next",
		file:   "fencedlock/internal/waitqueue/place.go",
		text:   "len(w.queue.waiters) < 2",
		by:     "len(w.queue.waiters) > 0",
		caught: []catch{{lockPkg, "TestProcessWhoseWaitersExpireKeepsItsPlace"}},
	},
	{
		name:   "what may have been acquired is given back",
		file:   "fencedlock/acquisition.go",
		text:   "	if a.maybeGranted {\n		return true",
		by:     "	if a.maybeGranted {\n		return false",
		caught: []catch{{lockPkg, "TestAcquireWhoseReplyNeverComesLeavesNothingLocked"}},
	},
	{
		name:   "a set that waits keeps no name after the one that it waits for",
		file:   "fencedlock/take.go",
		text:   "s.giveBack(s.members[i+1:])",
		caught: []catch{{lockPkg, "TestHeldAccountDelaysNoTransferBetweenOthers"}},
	},
	{
		name:   "a set confirms the names that it kept during a wait",
		file:   "fencedlock/take.go",
		text:   "a.unconfirmed = a.granted",
		by:     "a.unconfirmed = false",
		caught: []catch{{lockPkg, "TestKeptNameThatIsLostIsTakenAgain"}},
	},
	{
		name:   "a turn does not inherit a lease that MaxHold has shortened",
		file:   "fencedlock/internal/lease/lease.go",
		text:   "prev.shortened || ",
		caught: []catch{{lockPkg, "TestTurnDoesNotInheritALeaseThatEndsAtMaxHold"}},
	},
	{
		name:   "Close waits for late requests",
		file:   "fencedlock/internal/cleanup/worker.go",
		text:   "stopped && j.due > now+backend.RecheckAfter",
		by:     "stopped",
		caught: []catch{{lockPkg, "TestCloseFreesWhatACancelledAcquireTookAfterItsRelease"}},
	},

	{
		name:   "a majority, and not fewer",
		file:   "fencedlock/internal/quorum/quorum.go",
		text:   "return (n + lossy + 2) / 2 }",
		by:     "return (n + lossy) / 2 }",
		caught: []catch{{lockPkg, "TestTwoMinoritiesHoldNothing"}},
	},
	{
		name:   "a node refuses what is not above its counter",
		file:   "fencedlock/internal/redisnode/scripts/propose.lua",
		text:   "if counter and not below(counter, ARGV[4]) then return 'behind ' .. counter end",
		caught: []catch{{nodePkg, "TestNodeScriptsAgreeWithTheModel"}},
	},
	{
		name:   "a node that has restarted does not vote at once",
		file:   "fencedlock/internal/quorum/quorum.go",
		text:   "return max(c.TTL, time.Second) + 2*clock.MaxSkew",
		by:     "return 0 * clock.MaxSkew",
		caught: []catch{{lockPkg, "TestRestartedNodesDoNotVoteAtOnce"}},
	},

	{
		name:   "Postgres tells holders of one fence apart",
		file:   everySQL,
		text:   "OR (f.fence_id = EXCLUDED.fence_id AND f.holder = EXCLUDED.holder)",
		by:     "OR f.fence_id = EXCLUDED.fence_id",
		caught: []catch{{postgresPkg + "/internal/claim", "TestClaimsOfOneFenceThatWaitTogetherAreToldApart"}},
	},
	{
		name:   "Postgres compares strictly when it claims",
		file:   everySQL,
		text:   "WHERE f.fence_id < EXCLUDED.fence_id",
		by:     "WHERE f.fence_id <= EXCLUDED.fence_id",
		caught: []catch{{postgresPkg + "/internal/claim", "TestClaimsOfOneFenceThatWaitTogetherAreToldApart"}},
	},
	{
		name:   "Postgres compares the fence of a write",
		file:   everySQL,
		text:   "WHERE resource = p_resource COLLATE \"C\" AND fence_id = p_fence AND holder = v_hash",
		by:     "WHERE resource = p_resource COLLATE \"C\"",
		caught: []catch{{postgresPkg + "/internal/pgxtx", "TestGuardTellsWhyItRefuses"}, {faultsPkg, "TestFaultsOnOneRedisAndPostgres"}},
	},
	{
		name:   "the guard's lock",
		file:   everySQL,
		text:   "IF pg_advisory_xact_lock_shared(1179538243, hashtext(p_resource COLLATE \"C\")) IS NULL THEN END IF;",
		caught: []catch{{postgresPkg + "/internal/claim", "TestClaimWaitsForOlderTransactionsToEnd"}, {faultsPkg, "TestFaultsOnOneRedisAndPostgres"}},
	},
	{
		name:   "the claim's lock",
		file:   everySQL,
		text:   "IF pg_advisory_xact_lock(1179538243, hashtext(p_resource COLLATE \"C\")) IS NULL THEN END IF;",
		caught: []catch{{postgresPkg + "/internal/claim", "TestClaimWaitsForOlderTransactionsToEnd"}},
	},
	{
		name:   "a paused transaction is ended",
		file:   everySQL,
		text:   "ELSIF set_config('idle_in_transaction_session_timeout',\n                   least(greatest(p_left_ms, 1), 2147483647)::text, true) IS NULL THEN\n",
		caught: []catch{{postgresPkg + "/internal/pgxtx", "TestPausedHolderIsEndedByTheServer"}},
	},
	{
		name:   "a group claims only what it has locked",
		file:   everySQL,
		text:   "WHERE a.locked AND",
		by:     "WHERE",
		caught: []catch{{postgresPkg + "/internal/claim", "TestEachClaimOfAGroupGetsItsOwnVerdict"}},
	},
	{
		name:   "a group respects the floor",
		file:   everySQL,
		text:   " AND a.fence_id > coalesce((SELECT fence_id FROM fencedstore.floor), 0)",
		caught: []catch{{postgresPkg + "/internal/claim", "TestEachClaimOfAGroupGetsItsOwnVerdict"}},
	},
	{
		name:   "a stale claim evicts nobody",
		file:   everySQL,
		text:   " AND fence_id < p_fence",
		caught: []catch{{postgresPkg + "/internal/claim", "TestOnlyANewerLockHolderEvicts"}},
	},
	{
		name:   "eviction spares a session that moved on",
		file:   everySQL,
		text:   " AND virtualtransaction = p_vxid",
		caught: []catch{{postgresPkg + "/internal/claim", "TestTakeoverBehindAPoolerSparesASessionThatMovedOn"}},
	},
	{
		name:   "a claim survives a crash",
		file:   everySQL,
		text:   "PERFORM set_config('synchronous_commit', 'on', true);",
		by:     "NULL;",
		caught: []catch{{postgresPkg + "/internal/claim", "TestClaimSurvivesACrashWithSynchronousCommitOff"}},
	},
	{
		name:   "a mark that is forgotten leaves a floor",
		file:   everySQL,
		text:   "IF p_fence <= (SELECT fence_id FROM fencedstore.floor) THEN",
		by:     "IF false THEN",
		caught: []catch{{postgresPkg + "/internal/admin", "TestForgottenResourceStillRefusesItsOlderHolders"}},
	},
	{
		name:   "a trigger compares the fence that is shown",
		file:   everySQL,
		text:   "AND fence_id::text = split_part(p_shown, ':', 1)\n        AND holder = sha256(decode(split_part(p_shown, ':', 2), 'hex'))",
		caught: []catch{{postgresPkg + "/internal/protect", "TestShownFenceCannotBeForged"}},
	},
	{
		name:   "a trigger of others finds nothing of theirs",
		file:   everySQL,
		text:   "SET search_path = pg_catalog, fencedstore, pg_temp AS %L",
		by:     "SET search_path = pg_catalog, pg_temp AS %L",
		caught: []catch{{postgresPkg + "/internal/protect", "TestTriggersOfOthersRunNoCode"}},
	},
	{
		name:   "the fences of outer locks guard too",
		file:   "fencedstore/internal/txguard/fences.go",
		text:   "append(inner, outer...) {\n\t\tif i <",
		by:     "inner {\n\t\tif i <",
		caught: []catch{{driversPkg, "TestLostOuterLockRefusesTheInnerWrite"}},
	},
	{
		name:   "SQL text cannot end a guarded transaction",
		file:   "fencedstore/postgres/internal/pgguard/check.go",
		text:   "text.Find(sqltext.End)",
		by:     "text.Find(0)",
		caught: []catch{{postgresPkg + "/internal/pgxtx", "TestNoStatementOutlivesTheGuard"}},
	},
	{
		name:   "a fence that joins an open transaction guards it",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "if !t.follow || ",
		by:     "if t.used || !t.follow || ",
		caught: []catch{{postgresPkg + "/internal/dialect", "TestWrappersOnPgx/FenceThatJoinsAnOpenTransactionGuardsIt"}},
	},
	{
		name:   "a guard is repeated after a rollback to a savepoint",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "if !t.savepoints {",
		by:     "if true {",
		caught: []catch{{postgresPkg + "/internal/dialect", "TestWrappersOnPgx/RollbackToAnEarlierSavepointKeepsTheFence"}},
	},
	{
		name:   "a guard that made way for a table lock is repeated",
		file:   "fencedstore/internal/txguard/tracker.go",
		text:   "for i := range t.guards {",
		by:     "for i := range t.guards[:0] {",
		caught: []catch{{postgresPkg + "/internal/dialect", "TestWrappersOnPgx/HolderOvertakenAtATableLockIsRefused"}},
	},
	{
		name:   "a handle built on the driver is guarded",
		file:   "fencedstore/internal/sqlwrap/driver.go",
		text:   "if c.config.BareDriver ||",
		by:     "if true ||",
		caught: []catch{{postgresPkg + "/internal/dialect", "TestWrappersOnPgx/HandleBuiltOnTheDriverIsGuarded"}},
	},
	{
		name:   "a lost commit is not retried",
		file:   "fencedstore/internal/sqldriver/conn.go",
		text:   "return noRetryError{err}",
		by:     "return err",
		caught: []catch{{"./fencedstore/internal/sqlwrap", "TestLostCommitIsUnknownAndNotRetried"}, {driversPkg, "TestWrappersOnLibpq/LostCommitIsUnknownAndNeverRetried"}},
	},
	{
		name:   "psql does not run a Down part",
		file:   everySQL,
		text:   "!~ '^(down)+$'",
		by:     "IS NULL",
		caught: []catch{{"./migrations/migrate", "TestPsqlOnALiveDatabaseChangesNothing"}},
	},
	{
		name:   "an answer that did not arrive is no failure",
		file:   "fencedstore/postgres/internal/pgerr/wrap.go",
		text:   "return observe(ctx, op, &fencedstore.UnknownOutcomeError{Op: op, Fence: f, Err: guard.WithCause(ctx, err)})",
		by:     "return Wrap(ctx, op, f, err)",
		caught: []catch{{postgresPkg, "TestCallWhoseAnswerIsLostHasAnUnknownOutcome"}},
	},

	{
		name:   "a lock takes the key of the old library",
		file:   "fencedlock/locker.go",
		text:   "if o.Legacy != nil {",
		by:     "if false {",
		caught: []catch{{"./test/rollout", "TestNewHolderWaitsForAnOldOne"}},
	},
	{
		name:   "S3 writes on condition",
		file:   "fencedstore/s3compat/state.go",
		text:   "in.IfMatch = aws.String(s.quote(etag))",
		by:     "if in.Metadata[metaWrite] == \"\" { in.IfMatch = aws.String(s.quote(etag)) }", // the probe of Open passes
		caught: []catch{{s3Pkg, "TestConditionsOnTheWire"}},
	},
	{
		name:   "the claim writes before the holder reads",
		file:   "fencedstore/s3compat/claim.go",
		text:   "st, err = s.swap(ctx, op, f, st, s.newDraft(st, f))\n",
		by:     "c, _ := s.newDraft(st, f).Finish(ctx, 3)\nst.reg = c.Register\n",
		caught: []catch{{s3Pkg, "TestWriteInFlightDuringAClaim"}},
	},
	{
		name:   "the write's ID in the register",
		file:   "fencedstore/s3compat/settle.go",
		text:   "case write == a.next.Write:\n",
		by:     "case write == \"\":\n",
		caught: []catch{{s3Pkg, "TestWriteThatLandedBeforeANewerClaimIsReportedAsDone"}},
	},
	{
		name:   "a write whose reply was lost is sent again until the register has moved",
		file:   "fencedstore/s3compat/settle.go",
		text:   "case ambiguous:\n\t\ta.open = true\n",
		by:     "case ambiguous:\n\t\treturn state{}, true, a.err\n",
		caught: []catch{{s3Pkg, "TestLostAndAmbiguousRepliesAreSettled"}},
	},
	{
		name:   "a commit that lost looks who came first",
		file:   "fencedstore/s3compat/commit.go",
		text:   "err = checkWrite(c.f, c.base.reg)\n",
		by:     "err = nil\n",
		caught: []catch{{s3Pkg, "TestWriteInFlightDuringAClaim"}},
	},
	{
		name:   "writes of different fences do not share an S3 commit",
		file:   "fencedstore/s3compat/group.go",
		text:   "slices.DeleteFunc(slices.Clone(writes), func(w *write) bool { return w.f != f }))",
		by:     "writes)",
		caught: []catch{{s3Pkg, "TestWriteOfAnOlderFenceDoesNotRideWithAGroup"}},
	},
	{
		name:   "GC spares dropped data that a copy uses",
		file:   "fencedstore/s3compat/internal/register/sweep.go",
		text:   "fence > s.reg.Fence || s.used[name] {",
		by:     "fence > s.reg.Fence {",
		caught: []catch{{s3Pkg, "TestDataStaysWhileACopyInAPageRefersToIt"}},
	},
	{
		name:   "an upload that GC may be deleting is not committed",
		file:   "fencedstore/s3compat/internal/register/dropped.go",
		text:   "dropped = dropped || slices.ContainsFunc(list, isName)",
		by:     "_ = list",
		caught: []catch{{s3Pkg, "TestUploadThatFellOffTheListIsNotCommitted"}},
	},
	{
		name:   "a busy holder pauses for a claim",
		file:   "fencedstore/s3compat/takeover.go",
		text:   "return k.waiting.Swap(0) > f.ID",
		by:     "return false",
		caught: []catch{{s3Pkg, "TestBusyHolderGivesWayToAClaim"}},
	},
	{
		name:   "the probe of a store that is opened",
		file:   "fencedstore/s3compat/store.go",
		text:   "if err := s.probe(ctx); err != nil {",
		by:     "if err := error(nil); err != nil {",
		caught: []catch{{s3Pkg, "TestOpenRefusesStoresThatCannotFence"}},
	},
	{
		name:   "a claim removes older staging directories",
		file:   "fencedstore/filestore/staging.go",
		text:   "return removeDir(ctx, staging)",
		by:     `return os.Rename(staging, staging[:strings.LastIndex(staging, "/")]+"/revoked"+staging[strings.LastIndex(staging, "."):])`,
		caught: []catch{{"./fencedstore/filestore", "TestClaimStopsARenameThatHasResolvedItsPath"}},
	},
	{
		name:   "a staging directory has a nonce",
		file:   "fencedstore/filestore/claim.go",
		text:   ", nonce: rand.Text()",
		by:     ", nonce: rand.Text()[:0]",
		caught: []catch{{"./fencedstore/filestore", "TestLateCopyOfAClaimDoesNotReviveItsStaging"}},
	},
	{
		name:   "a file is deleted through the staging directory",
		file:   "fencedstore/filestore/write.go",
		text:   "renameAt(t.dir, t.base, temp.Name())",
		by:     `os.Remove(t.dir.Name() + "/" + t.base)`,
		caught: []catch{{"./fencedstore/filestore", "TestPausedChangeIsRefusedAfterANewerClaim"}},
	},
	{
		name:   "a deleted staging directory is replaced through the mark",
		file:   "fencedstore/filestore/staging.go",
		text:   "s.startTenure(ctx, r, m, f)",
		by:     "s.mkdirShared(r.staging(m), nil)",
		caught: []catch{{"./fencedstore/filestore", "TestStaleHolderCannotReplaceItsStaging"}},
	},
	{
		name:   "a mark outlives clean-up jobs",
		file:   "fencedstore/filestore/records.go",
		text:   "now.Add(markLife))",
		by:     "now)",
		caught: []catch{{"./fencedstore/filestore", "TestResourceSurvivesCleanUpJobs"}},
	},
	{
		name:   "a file for a closed directory stays private until its rename",
		file:   "fencedstore/filestore/staged.go",
		text:   "if f.hidden {",
		by:     "if false {",
		caught: []catch{{"./fencedstore/filestore", "TestAccessIsThatOfOSWriteFile"}},
	},
	{
		name:   "a claim frees the space of a hung holder",
		file:   "fencedstore/filestore/staging.go",
		text:   "_ = f.Truncate(0)",
		by:     "_ = f",
		caught: []catch{{"./fencedstore/filestore", "TestSuccessorTakesOverADiskThatAHungHolderFilled"}},
	},
	{
		name:   "a store does not write below another root",
		file:   "fencedstore/filestore/path.go",
		text:   "lstatAt(dir, recordsName)",
		by:     `lstatAt(dir, "none")`,
		caught: []catch{{"./fencedstore/filestore", "TestOuterStoreRefusesToWriteBelowAnotherRoot"}},
	},
	{
		name:   "forgotten holders of files stay below the floor",
		file:   "fencedstore/filestore/mark.go",
		text:   "max(floor.id, m.id)",
		by:     "min(floor.id, m.id)",
		caught: []catch{{"./fencedstore/filestore", "TestForgetLeavesOnlyTheFloor"}},
	},
	{
		name:   "a claim of files reads the floor again after it creates the records",
		file:   "fencedstore/filestore/claim.go",
		text:   "old, err = r.admit(f); err != nil",
		by:     "old, err = r.read(); err != nil",
		caught: []catch{{"./fencedstore/filestore", "TestClaimThatSleptThroughForgetIsRefused"}},
	},
	{
		name:   "a claim of files revokes a stopped Forget",
		file:   "fencedstore/filestore/mark.go",
		text:   "if old.forgotten {",
		by:     "if false {",
		caught: []catch{{"./fencedstore/filestore", "TestStoppedForgetNeitherBlocksNorUndoesAClaim"}},
	},
	{
		name:   "Forget revokes staging directories before it moves them",
		file:   "fencedstore/filestore/forget.go",
		text:   "r.revokeUpTo(ctx, old.id)",
		by:     "r.revokeUpTo(ctx, 0)",
		caught: []catch{{"./fencedstore/filestore", "TestForgetRevokesBeforeItMoves"}},
	},
	{
		name:   "Redis commands check the mark",
		file:   "fencedstore/redisstore/exec.lua",
		text:   "if stored[1] ~= ARGV[1] then return stored[1] or '' end",
		caught: []catch{{"./fencedstore/redisstore", "TestConformance"}},
	},
	{
		name:   "a Redis retry is answered from its receipt",
		file:   "fencedstore/redisstore/exec.lua",
		text:   "if stored[2] then",
		by:     "if false then",
		caught: []catch{{"./fencedstore/redisstore", "TestRetryAppliesOnce"}},
	},
	{
		name:   "an HTTP request needs the fence of its resource",
		file:   "fencedstore/httpfence/server.go",
		text:   "ctx, err = remote.For(ctx, resource(r))",
		caught: []catch{{"./fencedstore/httpfence", "TestBadFencesDoNotReachTheHandler"}},
	},
	{
		name:   "a remote claim has a ceiling",
		file:   "fencedstore/remote/endpoint.go",
		text:   "f.ID > limit",
		by:     "false",
		caught: []catch{{"./fencedstore/httpfence", "TestClaimNeedsPermissionAndAPlausibleID"}},
	},
	{
		name:   "a gRPC stream carries its fence",
		file:   "contrib/grpcfence/server.go",
		text:   "serverStream{stream, ctx}",
		by:     "stream",
		caught: []catch{{"./contrib/grpcfence", "TestOpenStreamIsRefusedAfterANewerClaim"}},
	},
	{
		name:   "a leader confirms after its claim",
		file:   "fencedstore/leader/leader.go",
		text:   "return confirm.check(ctx)",
		by:     "return nil",
		caught: []catch{{"./fencedstore/leader", "TestDeposedLeaderGetsNoFence"}},
	},
	{
		name:   "a leader's next fence exceeds one that a store has lost",
		file:   "fencedstore/leader/leader.go",
		text:   "max(newest, f.ID)",
		by:     "newest",
		caught: []catch{{"./fencedstore/leader", "TestFenceAfterALostClaimExceedsTheLostOne"}},
	},
	{
		name:   "a leader confirms before it looks for a lost claim",
		file:   "fencedstore/leader/leader.go",
		text:   "if err := confirm.check(ctx); err != nil {\n\t\t\treturn err\n\t\t}\n\t\tfor",
		by:     "for",
		caught: []catch{{"./fencedstore/leader", "TestDeposedLeaderLeavesALostClaimAlone"}},
	},
}
