// Package wrappertest is the test suite of the wrappers in fencedstore/postgres: OpenSQL,
// NewConnector and NewSQL for database/sql, and Repo for pgx. The root module runs it with pgx,
// and test/drivers with the drivers that the root module must not require.
//
// To add a case, write a func(Client) and list it in cases, or in sqlCases if it needs a *sql.DB.
// [Client.Bare] gives the same driver without the wrapper. A case that needs a Locker or an ORM
// belongs in test/drivers.
//
// Package parity compares wrapped and bare handles. The files parity*.go contain the
// Postgres-specific part of that comparison. To cover a use that is not portable SQL, add an
// operation to parity_operations.go. The intended differences are in parity_differences.go.
package wrappertest

import (
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib" // registers the driver "pgx"

	"github.com/fenced-go/fenced/internal/testenv/sessiontest"
)

// Driver is a database/sql driver, or [Repo].
type Driver struct {
	// Name is the name for sql.Open. The caller imports the driver.
	Name string
	// MultipleResultSets is true if the driver returns a result set for each statement of a
	// multi-statement query.
	MultipleResultSets bool
	// PoolerParams is appended to a URL that leads through PgBouncer.
	PoolerParams string

	new2 bool // the pool of a Repo comes from pgxpool.New2
}

func (d Driver) isRepo() bool { return d.Name == Repo.Name }

var (
	// Pgx is pgx's driver for database/sql.
	Pgx = Driver{Name: "pgx", PoolerParams: "&default_query_exec_mode=exec"}
	// Repo stands for Store.RepoWith on a pgx pool, without database/sql.
	Repo = Driver{Name: "Repo", PoolerParams: Pgx.PoolerParams}
	// Pgx2 is Pgx with the connector of stdlib.GetConnector2.
	Pgx2 = Driver{Name: "pgx2", PoolerParams: Pgx.PoolerParams}
	// Repo2 is Repo on a pool of pgxpool.New2.
	Repo2 = Driver{Name: Repo.Name, PoolerParams: Pgx.PoolerParams, new2: true}
)

// cases run for every Driver.
var cases = map[string]func(Client){
	"ClaimDoesNotEvictTheTransactionOfAReleasedLock":      claimDoesNotEvictTheTransactionOfAReleasedLock,
	"ClaimWaitsForTheTransactionOfAReleasedLock":          claimWaitsForTheTransactionOfAReleasedLock,
	"CommitSaysWhetherTheTransactionHadFailed":            commitSaysWhetherTheTransactionHadFailed,
	"FailedTableLockIsTheDriversError":                    failedTableLockIsTheDriversError,
	"FenceThatJoinsAnOpenTransactionGuardsIt":             fenceThatJoinsAnOpenTransactionGuardsIt,
	"FullLockTableIsReported":                             fullLockTableIsReported,
	"FormerPrimaryAcknowledgesNothing":                    formerPrimaryAcknowledgesNothing,
	"GuardsFollowClaimsAfterASwitchover":                  guardsFollowClaimsAfterASwitchover,
	"IdleTimeoutAppliesWhereSuccessorsCannotEvict":        idleTimeoutAppliesWhereSuccessorsCannotEvict,
	"InnerLockOfAnotherStoreLeavesTheOuterFence":          innerLockOfAnotherStoreLeavesTheOuterFence,
	"HolderOvertakenAtATableLockIsRefused":                holderOvertakenAtATableLockIsRefused,
	"LateFenceGuardsInsideASavepoint":                     lateFenceGuardsInsideASavepoint,
	"ReadOnlyInAnySpellingIsNoFailover":                   readOnlyInAnySpellingIsNoFailover,
	"LateFenceKeepsTheChosenAccessMode":                   lateFenceKeepsTheChosenAccessMode,
	"LateFenceOfAReadOnlySnapshotIsAnInvalidArgument":     lateFenceOfAReadOnlySnapshotIsAnInvalidArgument,
	"LockTakenAfterTheSnapshotIsAnInvalidArgument":        lockTakenAfterTheSnapshotIsAnInvalidArgument,
	"LoopOverAWriteMayUpdateItsRows":                      loopOverAWriteMayUpdateItsRows,
	"LostCommitIsUnknownAndNeverRetried":                  lostCommitIsUnknownAndNeverRetried,
	"OnlyTheCallerOverridesAReadOnlyDefault":              onlyTheCallerOverridesAReadOnlyDefault,
	"PausedTransactionOfAWrapperEndsAfterIdleTimeout":     pausedTransactionOfAWrapperEndsAfterIdleTimeout,
	"ReadOnlyDoesNotOverrideAReadOnlyDefault":             readOnlyDoesNotOverrideAReadOnlyDefault,
	"ReadOnlySessionRefusesWrites":                        readOnlySessionRefusesWrites,
	"ReadOnlySessionsAreKept":                             readOnlySessionsAreKept,
	"RefusalOfAReleasedLockSaysSo":                        refusalOfAReleasedLockSaysSo,
	"RollbackAmongOtherStatementsNeverWritesUnguarded":    rollbackAmongOtherStatementsNeverWritesUnguarded,
	"RollbackToAnEarlierSavepointKeepsTheFence":           rollbackToAnEarlierSavepointKeepsTheFence,
	"ReadOnlyTransactionImportsASnapshot":                 readOnlyTransactionImportsASnapshot,
	"RoleOfTheTransactionNeedsNoRightToGuard":             roleOfTheTransactionNeedsNoRightToGuard,
	"ProcedureThatCommitsGetsARemedy":                     procedureThatCommitsGetsARemedy,
	"SQLThatWouldEscapeTheGuardIsRefused":                 sqlThatWouldEscapeTheGuardIsRefused,
	"SavepointBeforeATableLockKeepsTheFence":              savepointBeforeATableLockKeepsTheFence,
	"SlowReaderOutlastsTheIdleTimeout":                    slowReaderOutlastsTheIdleTimeout,
	"StandbyConnectionsAreKept":                           standbyConnectionsAreKept,
	"StatementErrorsAreTheDriversOwn":                     statementErrorsAreTheDriversOwn,
	"StrictWrapperRefusesCallsWithoutAFence":              strictWrapperRefusesCallsWithoutAFence,
	"SuccessorEvictsAPausedHolder":                        successorEvictsAPausedHolder,
	"TableLockComesBeforeTheSnapshot":                     tableLockComesBeforeTheSnapshot,
	"TableLockDoesNotLetAStaleHolderWrite":                tableLockDoesNotLetAStaleHolderWrite,
	"TransactionModesWorkUnderTheGuard":                   transactionModesWorkUnderTheGuard,
	"TransactionOfALostLockIsEvicted":                     transactionOfALostLockIsEvicted,
	"TransactionWritesAfterItImportsASnapshot":            transactionWritesAfterItImportsASnapshot,
	"UnclaimedFenceKeepsConnections":                      unclaimedFenceKeepsConnections,
	"UnfencedWriteToAProtectedTableIsErrNoFence":          unfencedWriteToAProtectedTableIsErrNoFence,
	"WrappedHandleDoesWhatTheBareOneDoes":                 wrappedHandleDoesWhatTheBareOneDoes,
	"WrappersWorkWithOtherServerSettingsAndBehindAPooler": wrappersWorkWithOtherServerSettingsAndBehindAPooler,
	"WriteIsCommittedBeforeItsFirstRow":                   writeIsCommittedBeforeItsFirstRow,
}

// sqlCases run for every Driver but Repo.
var sqlCases = map[string]func(Client){
	"ClaimRecoversFromAPoolOfDeadConnections":  claimRecoversFromAPoolOfDeadConnections,
	"ClaimReportsAFailedReconnect":             claimReportsAFailedReconnect,
	"ClaimsShareASpareConnectionAndACommit":    claimsShareASpareConnectionAndACommit,
	"ConnectorKeepsTheContract":                connectorKeepsTheContract,
	"DriverMigratesAndChecks":                  driverMigratesAndChecks,
	"FenceInATransactionBegunAsTextIsRefused":  fenceInATransactionBegunAsTextIsRefused,
	"GuardedRowsAreThoseOfTheDriver":           guardedRowsAreThoseOfTheDriver,
	"HandleBuiltOnTheDriverIsGuarded":          handleBuiltOnTheDriverIsGuarded,
	"HandleMayBeWrappedTwice":                  handleMayBeWrappedTwice,
	"OperatorsCallsAreThoseOfStore":            operatorsCallsAreThoseOfStore,
	"LateFenceJoinsAReadOnlyTxAfterPrepare":    lateFenceJoinsAReadOnlyTxAfterPrepare,
	"PreparedStatementIsGuarded":               preparedStatementIsGuarded,
	"QueryThatWritesCommitsOrSaysWhyNot":       queryThatWritesCommitsOrSaysWhyNot,
	"SessionsIdleTimeoutSparesOnlyAPlainQuery": sessionsIdleTimeoutSparesOnlyAPlainQuery,
	"ReadOnlySessionsAreReplaced":              readOnlySessionsAreReplaced,
}

// Run runs each case as a parallel subtest, on a [Database] of its own. The package's TestMain
// must call testenv.Main.
func Run(t *testing.T, d Driver) {
	t.Helper()
	run(t, d, cases)
	if !d.isRepo() {
		run(t, d, sqlCases)
		sessiontest.Run(t, sessionDatabase(d))
	}
}

func run(t *testing.T, d Driver, tests map[string]func(Client)) {
	t.Helper()
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(Open(t, d, Database(t), false))
		})
	}
}
