package sabotage_test

// periodic are mutations of the rules by which Every counts a success.
var periodic = []sabotage{
	{
		name:   "a periodic job looks for a success again under the lock",
		file:   "fencedlock/every_run.go",
		text:   "may have begun.\n\tif isDue, err := s.cursor.Advance(ctx); !isDue {\n\t\treturn 0, err\n\t}",
		by:     "may have begun.",
		caught: []catch{{lockPkg, "TestEverySeesTheSuccessOfAReplicaThatHasLostItsTurn"}},
	},
	{
		name:   "a function that hangs does not keep the job's turn",
		file:   "fencedlock/every_turn.go",
		text:   "watchdog.Reset(claimGrace)",
		by:     "watchdog.Reset(time.Hour)",
		caught: []catch{{lockPkg, "TestEveryTakesOverFromAHungRunWhoseLockIsForced"}},
	},
	{
		name:   "a second schedule on one Locker is not taken for a change",
		file:   "fencedlock/every.go",
		text:   "s.locker.jobs.has(jobID{s.resource, s.job.Name, schedule})",
		by:     "false",
		caught: []catch{{lockPkg, "TestEveryTakesNoScheduleOfItsOwnLockerForAnOldOne"}},
	},
	{
		name:   "a run that returns nil at a shutdown is no success",
		file:   "fencedlock/every_run.go",
		text:   "cmp.Or(k.Err(), context.Cause(ctx))",
		by:     "k.Err()",
		caught: []catch{{lockPkg, "TestEveryFinishesARunThatReturnsNilAtAShutdown"}},
	},
	{
		name:   "a run that ignores a refusal is no success",
		file:   "fencedlock/every_run.go",
		text:   "return *refusal",
		by:     "_ = refusal",
		caught: []catch{{lockPkg, "TestEveryRepeatsARunThatHasNotSucceeded"}},
	},
	{
		name:   "a period without a running replica is logged",
		file:   "fencedlock/internal/periodic/resume.go",
		text:   "if due.Before(c.Due) {",
		by:     "if false {",
		caught: []catch{{lockPkg, "TestEveryLogsThePeriodsInWhichNoReplicaWasRunning"}},
	},
	{
		name:   "a late run does not follow a newer period's run",
		file:   "fencedlock/internal/periodic/cursor.go",
		text:   "c.readRecord(ctx, Begun, current)",
		by:     "c.readRecord(ctx, Done, current)",
		caught: []catch{{lockPkg, "TestEveryRunsNoPeriodAfterANewerOneHasBegun"}},
	},
	{
		name:   "a move leaves no date without a run or a log line",
		file:   "fencedlock/internal/periodic/resume.go",
		text:   "c.moveTo(open)",
		by:     "_ = open",
		caught: []catch{{periodicPkg, "TestMoveLeavesNoSpanWithoutARunOrALogLine"}},
	},
	{
		name:   "a waiting replica restores a lost success",
		file:   "fencedlock/every.go",
		text:   "s.cursor.Restore(ctx)",
		by:     "",
		caught: []catch{{lockPkg, "TestEveryRestoresASuccessThatRedisHasLost"}},
	},
	{
		name:   "a restored success does not replace a newer one",
		file:   "fencedlock/internal/periodic/history.go",
		text:   "latest.At.Before(c.known.At)",
		by:     "true",
		caught: []catch{{periodicPkg, "TestRestoreKeepsANewerSuccessOfAnotherSchedule"}},
	},
}
