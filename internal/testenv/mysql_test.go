package testenv_test

import (
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/internal/testenv"
)

func openMySQL(t *testing.T, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open("mysql", dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func parseDSN(t *testing.T, dsn string) *mysql.Config {
	t.Helper()
	config, err := mysql.ParseDSN(dsn)
	if err != nil {
		t.Fatal(err)
	}
	return config
}

func wantRows(t *testing.T, m *testenv.MySQL, db, query, want string) {
	t.Helper()
	if got := fmt.Sprint(m.Do(t, db, query)); got != want {
		t.Errorf("%s: got %s, want %s", query, got, want)
	}
}

func TestMySQLDatabasesAreEmptyAndApart(t *testing.T) {
	t.Parallel()
	m := testenv.SharedMySQL(t)
	t.Log(m.Do(t, "", "SELECT VERSION()"))
	a, b := parseDSN(t, testenv.MySQLDatabase(t)).DBName, parseDSN(t, testenv.MySQLDatabase(t)).DBName
	wantRows(t, m, a, "CREATE TABLE t (n int); SELECT 7; INSERT INTO t VALUES (1), (NULL); SELECT n, n IS NULL FROM t ORDER BY n; DO 1", "[[ 1] [1 0]]")
	wantRows(t, m, b, "SHOW TABLES", "[]")
}

func TestMySQLDatabaseIsDroppedDespiteAnOpenTransaction(t *testing.T) {
	t.Parallel()
	m := testenv.SharedMySQL(t)
	db := openMySQL(t, m.DirectDSN("")+"?multiStatements=true")
	var name string
	t.Run("user", func(t *testing.T) {
		name = m.NewDatabase(t)
		if _, err := db.ExecContext(t.Context(), "USE "+name+"; CREATE TABLE t (n int); BEGIN; INSERT INTO t VALUES (1)"); err != nil {
			t.Fatal(err)
		}
	})
	wantRows(t, m, "", "SHOW DATABASES LIKE '"+name+"'", "[]")
}

func TestMySQLAccountHasOnlyItsGrants(t *testing.T) {
	t.Parallel()
	m := testenv.SharedMySQL(t)
	name := m.NewDatabase(t)
	m.Do(t, name, "CREATE TABLE t (n int)")
	inserter, owner := openMySQL(t, m.NewAccount(t, name, "INSERT ON t")), openMySQL(t, m.NewAccount(t, name, "ALL ON *"))
	if _, err := inserter.ExecContext(t.Context(), "INSERT INTO t VALUES (1)"); err != nil {
		t.Error(err)
	}
	if _, err := owner.ExecContext(t.Context(), "DELETE FROM t"); err != nil {
		t.Error(err)
	}
	denied := &mysql.MySQLError{Number: 1142}
	if _, err := inserter.ExecContext(t.Context(), "DELETE FROM t"); !errors.Is(err, denied) {
		t.Errorf("without a grant: got %v, want error 1142", err)
	}
	if _, err := owner.ExecContext(t.Context(), "SELECT 1 FROM mysql.db"); !errors.Is(err, denied) {
		t.Errorf("in another database: got %v, want error 1142", err)
	}
}

func TestKilledMySQLKeepsWhatItCommitted(t *testing.T) {
	t.Parallel()
	m := testenv.NewMySQL(t, "--log-bin", "--innodb-rollback-on-timeout", "--max-connections=20")
	name := m.NewDatabase(t)
	wantRows(t, m, "", "SELECT @@log_bin, @@innodb_rollback_on_timeout, @@max_connections", "[[1 1 20]]")
	m.Do(t, name, "CREATE TABLE t (n int); INSERT INTO t VALUES (1)")
	m.Kill(t)
	if _, err := tryDial(t, m.DirectAddr()); err == nil {
		t.Fatal("a killed server takes connections")
	}
	m.Start(t)
	wantRows(t, m, name, "SELECT n FROM t", "[[1]]")
	m.Kill(t) // cleanup must cope with a dead server
}

func TestMySQLCommitsWhileItsReplyIsLost(t *testing.T) {
	t.Parallel()
	m := testenv.SharedMySQL(t)
	name := m.NewDatabase(t)
	m.Do(t, name, "CREATE TABLE t (n int)")
	dsn, proxy := testenv.ProxyMySQL(t, m.DirectDSN(name))
	db := openMySQL(t, dsn)
	lost := proxy.LoseReply("COMMIT")
	for _, want := range []error{mysql.ErrInvalidConn, nil} {
		tx, err := db.BeginTx(t.Context(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tx.ExecContext(t.Context(), "INSERT INTO t VALUES (1)"); err != nil {
			t.Fatal(err)
		}
		if err := tx.Commit(); !errors.Is(err, want) {
			t.Errorf("commit: got %v, want %v", err, want)
		}
	}
	select {
	case <-lost:
	case <-time.After(soon):
		t.Error("the loss was not reported")
	}
	wantRows(t, m, name, "SELECT COUNT(*) FROM t", "[[2]]")
}

func mysqlURL(config *mysql.Config) string {
	u := url.URL{Scheme: "mysql", User: url.UserPassword(config.User, config.Passwd), Host: config.Addr}
	return u.String()
}

func TestMySQLByURL(t *testing.T) {
	shared := testenv.SharedMySQL(t)
	config := parseDSN(t, shared.NewAccount(t, ""))
	t.Setenv("FENCED_TEST_MODE", "url")
	t.Setenv("FENCED_TEST_MYSQL_URL", mysqlURL(config))
	given, err := testenv.StartMySQL()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = given.Stop() }()
	wantRows(t, given, "", "SELECT CURRENT_USER()", "[["+config.User+"@%]]")
}
