package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/internal/testenv"
)

// dialect has the SQL in which the databases differ, so that one test serves both.
type dialect struct {
	arg   string // the placeholder of a statement's only argument
	sleep string // a format that takes seconds
	// sessions counts the database's sessions for which a condition holds. The next fields are such
	// conditions.
	sessions      string
	inTransaction string // is idle in a transaction that guards account/1
	isSleeping    string
	waitsToClaim  string
	waitsLong     string // has waited to claim for longer than the quick path does
}

var onPostgres = dialect{
	arg:           "$1",
	sleep:         "SELECT pg_sleep(%g)",
	sessions:      "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND ",
	inTransaction: "state = 'idle in transaction'",
	isSleeping:    "wait_event = 'PgSleep'",
	waitsToClaim:  "wait_event = 'advisory'",
	waitsLong:     "wait_event = 'advisory' AND query_start < now() - interval '300 ms'",
}

var onMySQL = dialect{
	arg:      "?",
	sleep:    "SELECT SLEEP(%g)",
	sessions: "SELECT count(*) FROM information_schema.processlist WHERE db = DATABASE() AND ",
	// The server does not refresh innodb_trx while tests poll it, so look for the guard's named lock.
	inTransaction: "IS_USED_LOCK(CONCAT('fenced:', LEFT(SHA2(CONCAT(HEX(DATABASE()), ':account/1'), 256), 32), ':', id))",
	isSleeping:    "state = 'User sleep'",
	waitsToClaim:  "info LIKE '/* fenced claim %'",
	waitsLong:     "info LIKE '/* fenced claim %'",
}

func (d dialect) sleepFor(seconds float64) string { return fmt.Sprintf(d.sleep, seconds) }

func (d dialect) readThenDeposit(ctx context.Context, tx handle) error {
	var n int
	if err := tx.scan(ctx, &n, "SELECT balance FROM account WHERE id = "+d.arg, 1); err != nil {
		return err
	}
	return tx.exec(ctx, "UPDATE account SET balance = "+d.arg+" WHERE id = 1", n+1)
}

// awaitSession waits until a session with the condition exists, or until none does.
func (s site) awaitSession(t *testing.T, condition string, exists bool) {
	t.Helper()
	testenv.Eventually(t, patience, fmt.Sprint(condition, " to be ", exists), func() bool {
		return exists == (s.query(t, s.sessions+condition) != "0")
	})
}

// sqlState returns the SQLSTATE of the server's error in err, or "".
func sqlState(err error) string {
	if server, ok := errors.AsType[*mysqldriver.MySQLError](err); ok {
		return string(server.SQLState[:])
	}
	var server interface{ SQLState() string }
	if errors.As(err, &server) {
		return server.SQLState()
	}
	return ""
}

var levels = []sql.IsolationLevel{sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable}

// levelName returns the level as Postgres and pgx spell it.
func levelName(level sql.IsolationLevel) string { return strings.ToLower(level.String()) }

// wantLevel checks the level of tx on Postgres. MySQL shows only the session's level, so
// TestMySQLTransactionHasTheLevelOfItsOptions looks at the level's effects.
func (s site) wantLevel(ctx context.Context, tx handle, level sql.IsolationLevel) error {
	if s.mysql != nil {
		return nil
	}
	var got string
	if err := tx.scan(ctx, &got, "SELECT current_setting('transaction_isolation')"); err != nil {
		return err
	}
	if got != levelName(level) {
		return fmt.Errorf("got the isolation level %q, want %q", got, levelName(level))
	}
	return nil
}
