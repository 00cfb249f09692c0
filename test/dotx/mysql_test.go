//nolint:thelper // the functions given to forEach are subtests
package dotx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
)

// MySQL can end a transaction, and then run its later statements in autocommit. In these tests the
// function ignores an error and goes on. DoTx must still commit all of its writes, or none.

const (
	codeDuplicate   = 1062
	codeLockTimeout = 1205
	codeDeadlock    = 1213

	depositOnTwo = "UPDATE account SET balance = balance + 1 WHERE id = 2"
)

func wantCode(t *testing.T, err error, code uint16) {
	t.Helper()
	if server, ok := errors.AsType[*mysqldriver.MySQLError](err); !ok || server.Number != code {
		t.Errorf("got %v, want the server's error %d", err, code)
	}
}

// lockSecondAccount begins a transaction that changes the second account many times. The server then
// prefers the job's smaller transaction as the victim of a deadlock.
func (s site) lockSecondAccount(t *testing.T) *sql.Tx {
	t.Helper()
	rival, err := s.openBare(t).BeginTx(t.Context(), nil)
	must(t, err)
	t.Cleanup(func() { _ = rival.Rollback() })
	for range 50 {
		must(t, sqlHandle{db: rival}.exec(t.Context(), depositOnTwo))
	}
	return rival
}

func TestMySQLCommitsNothingAfterAnIgnoredDeadlock(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		for _, closeCycle := range []work{
			statements(depositOnTwo),
			func(ctx context.Context, tx handle) error {
				return tx.scan(ctx, new(int), "SELECT balance FROM account WHERE id = ? FOR UPDATE", 2)
			},
		} {
			for _, then := range []work{statements(), statements(deposit)} {
				rival := s.lockSecondAccount(t)
				err := c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
					rivalDone := make(chan error, 1)
					go func() { rivalDone <- errors.Join(sqlHandle{db: rival}.exec(t.Context(), deposit), rival.Rollback()) }()
					wantCode(t, closeCycle(ctx, tx), codeDeadlock)
					must(t, <-rivalDone)
					_ = then(ctx, tx)
					return nil
				}))
				wantOnly(t, err, mysql.ErrRolledBack)
				wantCode(t, err, codeDeadlock)
				s.wantBalance(t, "100")
			}
		}
		must(t, c.doTx(t.Context(), one, statements(deposit)))
		s.wantBalance(t, "101")
	})
}

func TestMySQLGoesOnAfterADuplicateKey(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		wantCode(t, c.doTx(t.Context(), one, statements(deposit, duplicate)), codeDuplicate)
		s.wantBalance(t, "100")
		must(t, c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
			wantCode(t, tx.exec(ctx, duplicate), codeDuplicate)
			return tx.exec(ctx, deposit)
		})))
		s.wantBalance(t, "102")
	})
}

// A setting of the server decides whether a lock wait timeout undoes one statement, or the transaction.
func TestMySQLCommitsAllOrNothingAfterAnIgnoredLockTimeout(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, rollsBack := range []bool{false, true} {
		s := newSiteOnMySQL(t, testenv.NewMySQL(t, fmt.Sprint("--innodb-rollback-on-timeout=", rollsBack), "--innodb-lock-wait-timeout=1"))
		s.lockSecondAccount(t)
		err := s.openSQL(t).doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
			wantCode(t, tx.exec(ctx, depositOnTwo), codeLockTimeout)
			_ = tx.exec(ctx, deposit)
			return nil
		}))
		if rollsBack {
			wantOnly(t, err, mysql.ErrRolledBack)
			s.wantBalance(t, "100")
		} else {
			must(t, err)
			s.wantBalance(t, "102")
		}
	}
}

func TestMySQLCommitsNothingAfterAnIgnoredStatementThatWouldCommit(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		s.query(t, "CREATE PROCEDURE commits() COMMIT")
		c := s.open(t, w, config{})
		queries := []string{
			"COMMIT", "/*!50000 COMMIT */", "BEGIN", "START TRANSACTION", "ROLLBACK", "SET autocommit = 1", "CALL commits()",
			"CREATE TABLE d (n int)", "DROP TABLE missing", "TRUNCATE account", "ANALYZE TABLE account", "LOCK TABLES account WRITE",
		}
		if w == mysqlText {
			queries = append(queries, deposit+"; COMMIT")
		}
		for _, query := range queries {
			for _, keepsFences := range []bool{true, false} {
				err := c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
					if !keepsFences {
						ctx = fencedstore.WithoutFences(ctx)
					}
					_ = tx.exec(ctx, query)
					_ = tx.exec(ctx, deposit)
					return nil
				}))
				wantOnly(t, err, fencedstore.ErrInvalidArgument)
				if got := s.query(t, balance); got != "100" {
					t.Fatalf("%s: the balance is %s, want 100", query, got)
				}
			}
		}
	})
}

func TestMySQLKeepsTheTransactionAroundATemporaryTable(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		job := statements(deposit, "CREATE TEMPORARY TABLE d (n int)", "SET @n = 1", "DROP TEMPORARY TABLE d", deposit)
		must(t, c.doTx(t.Context(), one, job))
		wantOnly(t, c.doTx(t.Context(), one, func(ctx context.Context, tx handle) error { return errors.Join(job(ctx, tx), errWork) }), errWork)
		s.wantBalance(t, "102")
	})
}

func TestMySQLCommitsNothingAfterAnIgnoredKill(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		killed := func(then work) error {
			return c.doTx(t.Context(), one, afterDeposit(func(ctx context.Context, tx handle) error {
				var id string
				must(t, tx.scan(ctx, &id, "SELECT CONNECTION_ID()"))
				s.query(t, "KILL "+id)
				s.awaitSession(t, "id = "+id, false)
				_ = then(ctx, tx)
				return nil
			}))
		}
		wantOnly(t, killed(statements(deposit)), mysql.ErrRolledBack)
		// If COMMIT is the first to meet the closed connection, the client cannot know whether it has arrived.
		err := killed(statements())
		if !errors.Is(err, mysql.ErrRolledBack) && !errors.Is(err, fencedstore.ErrUnknownOutcome) {
			t.Errorf("got %v, want ErrRolledBack or ErrUnknownOutcome", err)
		}
		s.wantBalance(t, "100")
		must(t, c.doTx(t.Context(), one, statements(deposit)))
	})
}

func TestMySQLTransactionHasTheLevelOfItsOptions(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{poolSize: 1})
		// The guard takes no snapshot, so the first read sees the first of these deposits at every level.
		seenDeposits := func(level sql.IsolationLevel) string {
			s.query(t, "UPDATE account SET balance = 0")
			var seen [2]int
			must(t, c.doTxWith(t.Context(), sql.TxOptions{Isolation: level}, func(ctx context.Context, tx handle) error {
				for i := range seen {
					s.query(t, deposit)
					must(t, tx.scan(ctx, &seen[i], balance))
				}
				return nil
			}))
			return fmt.Sprint(seen)
		}
		got := seenDeposits(sql.LevelReadCommitted) + seenDeposits(sql.LevelDefault) + seenDeposits(sql.LevelRepeatableRead)
		if want := "[1 2][1 1][1 1]"; got != want {
			t.Errorf("read committed, the default and repeatable read saw %s, want %s", got, want)
		}
	})
}

// The snapshot could hide the last write of the inner lock's previous holder.
func TestMySQLRefusesAnInnerLockThatIsNewerThanTheSnapshot(t *testing.T) {
	forEach(t, mysqlWays, func(t *testing.T, w way) {
		s := w.newSite(t)
		c := s.open(t, w, config{})
		readThenLock := func(ctx context.Context, tx handle) error {
			must(t, tx.scan(ctx, new(int), balance))
			return c.locker.Do(ctx, t.Name(), nil, func(ctx context.Context, _ fencedstore.Fence) error { return s.readThenDeposit(ctx, tx) })
		}
		wantOnly(t, c.doTx(t.Context(), one, readThenLock), fencedstore.ErrInvalidArgument)
		must(t, c.doTxWith(t.Context(), sql.TxOptions{Isolation: sql.LevelReadCommitted}, readThenLock))
		s.wantBalance(t, "101")
	})
}
