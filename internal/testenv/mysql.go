package testenv

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// The account with all rights on a local server.
const mysqlUser, mysqlPassword = "fenced", "fenced-secret"

// MySQL is a MariaDB or MySQL server behind a [Proxy]. The test binary must link
// github.com/go-sql-driver/mysql, which this package does not import.
type MySQL struct {
	Proxy *Proxy
	srv   Server
	admin *url.Userinfo
}

// NewMySQL starts an empty server, and stops it when the test ends. args are extra command-line
// options for the server, such as "--log-bin". A test that only needs its own database should use
// [MySQLDatabase], which is faster.
//
// By default, commits are durable and there is no binary log.
func NewMySQL(tb testing.TB, args ...string) *MySQL {
	tb.Helper()
	m := newMySQL(startOwn(tb, "mysql", startMySQL(args)))
	tb.Cleanup(func() { stopServer(tb, "mysql", m.srv) })
	m.ready(tb)
	m.Proxy = proxyFor(tb, m.srv)
	return m
}

// startMySQL asks a provider for a server. Not every provider has one.
func startMySQL(args []string) func(Provider) (Server, error) {
	return func(p Provider) (Server, error) {
		provider, ok := p.(interface {
			mysql(args []string) (Server, error)
		})
		if !ok {
			return nil, fmt.Errorf("%w: it has no MySQL", ErrUnavailable)
		}
		if !slices.Contains(sql.Drivers(), "mysql") {
			return nil, errNoMySQLDriver
		}
		return provider.mysql(args)
	}
}

var errNoMySQLDriver = errors.New("the program must import github.com/go-sql-driver/mysql")

func newMySQL(s Server) *MySQL {
	m := &MySQL{srv: s, admin: url.UserPassword(mysqlUser, mysqlPassword)}
	if _, ok := s.(*given); ok {
		if u, err := url.Parse(os.Getenv("FENCED_TEST_MYSQL_URL")); err == nil {
			m.admin = u.User
		}
	}
	return m
}

func (m *MySQL) ready(tb testing.TB) {
	tb.Helper()
	if err := waitReady(m.srv, m.probe); err != nil {
		tb.Fatalf("testenv: mysql: %v", err)
	}
}

func (m *MySQL) probe() error {
	_, err := mysqlExec(m.DirectDSN(""), "SELECT 1")
	return err
}

// DSN returns a go-sql-driver/mysql DSN that connects to the database db through the proxy. If db
// is empty, no database is selected. The DSN uses an account with all privileges, has no
// parameters, and stays the same across restarts.
func (m *MySQL) DSN(db string) string { return mysqlDSN(m.admin, m.Addr(), db) }

// DirectDSN is like [MySQL.DSN], but bypasses the proxy and its faults.
func (m *MySQL) DirectDSN(db string) string { return mysqlDSN(m.admin, m.DirectAddr(), db) }

// Addr returns the host:port of the server's proxy.
func (m *MySQL) Addr() string { return m.Proxy.Addr() }

// DirectAddr returns the server's own host:port, which bypasses the proxy.
func (m *MySQL) DirectAddr() string { return m.srv.Addr() }

// Do runs one or more SQL statements in the database db, bypassing the proxy. It returns the rows
// of the last result set as strings, with "" for NULL. An error fails the test.
func (m *MySQL) Do(tb testing.TB, db, sql string) [][]string {
	tb.Helper()
	rows, err := mysqlExec(m.DirectDSN(db), sql)
	if err != nil {
		tb.Fatalf("testenv: mysql: %v: %s", err, sql)
	}
	return rows
}

// IsMariaDB reports whether the server is MariaDB, and not Oracle's MySQL.
func (m *MySQL) IsMariaDB(tb testing.TB) bool {
	tb.Helper()
	return strings.Contains(m.Do(tb, "", "SELECT VERSION()")[0][0], "MariaDB")
}

// NewDatabase creates an empty database and returns its name. When the test ends, the connections
// to the database are killed and the database is dropped.
func (m *MySQL) NewDatabase(tb testing.TB) string {
	tb.Helper()
	name := randomName()
	m.Do(tb, "", "CREATE DATABASE "+name)
	m.cleanup(tb, func() {
		// An open transaction would block the DROP.
		for _, row := range m.Do(tb, "", "SHOW PROCESSLIST") {
			if row[3] == name {
				_, _ = mysqlExec(m.DirectDSN(""), "KILL "+row[0]) // it may have ended
			}
		}
		m.DropDatabase(tb, name)
	})
	return name
}

// DropDatabase drops the named database if it exists. An error from DROP DATABASE is ignored if no
// tables remain, and otherwise fails the test. MariaDB sometimes returns such an error because a
// leftover backup of a trigger file keeps it from removing the database's directory.
func (m *MySQL) DropDatabase(tb testing.TB, name string) {
	tb.Helper()
	_, err := mysqlExec(m.DirectDSN(""), "DROP DATABASE IF EXISTS `"+name+"`")
	if err == nil {
		return
	}
	if left := m.Do(tb, "", "SHOW TABLES FROM `"+name+"`"); len(left) > 0 {
		tb.Fatalf("testenv: mysql: drop %s: %v", name, err)
	}
}

// NewAccount creates an account with a password, and drops it when the test ends. It returns a DSN
// that connects to db as this account, bypassing the proxy. Each grant is the text between GRANT
// and TO, such as "SELECT ON orders", "ALL ON *" for all of db, or "PROCESS ON *.*".
func (m *MySQL) NewAccount(tb testing.TB, db string, grants ...string) string {
	tb.Helper()
	name, password := randomName(), rand.Text()
	m.Do(tb, "", "CREATE USER "+name+" IDENTIFIED BY '"+password+"'")
	m.cleanup(tb, func() { m.Do(tb, "", "DROP USER IF EXISTS "+name) })
	for _, grant := range grants {
		m.Do(tb, db, "GRANT "+grant+" TO "+name)
	}
	return mysqlDSN(url.UserPassword(name, password), m.DirectAddr(), db)
}

// cleanup runs drop when the test ends, unless the test has left the server killed.
func (m *MySQL) cleanup(tb testing.TB, drop func()) {
	tb.Helper()
	tb.Cleanup(func() {
		select {
		case <-m.srv.Exited():
		default:
			drop()
		}
	})
}

// Client returns a command line that runs program, which is "mysql" or "mysqldump". The command
// connects to the server directly, bypassing the proxy.
func (m *MySQL) Client(tb testing.TB, program string) []string {
	tb.Helper()
	names := map[string][]string{"mysql": {"mariadb", "mysql"}, "mysqldump": {"mariadb-dump", "mysqldump"}}[program]
	host, port, _ := net.SplitHostPort(m.DirectAddr())
	password, _ := m.admin.Password()
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
			return []string{path, "--no-defaults", "--protocol=tcp", "--host=" + host, "--port=" + port, "--user=" + m.admin.Username(), "--password=" + password}
		}
	}
	missingWithRemedy(tb, "mysql", "found no "+program, install("mariadb-client", "mariadb"))
	return nil
}

// Pause stops the server as SIGSTOP does: connections stay, nothing answers.
func (m *MySQL) Pause(tb testing.TB) {
	tb.Helper()
	harm(tb, "mysql", "pause", m.srv.Pause)
}

// Resume ends a pause.
func (m *MySQL) Resume(tb testing.TB) {
	tb.Helper()
	harm(tb, "mysql", "resume", m.srv.Resume)
}

// Kill kills the server with SIGKILL.
func (m *MySQL) Kill(tb testing.TB) {
	tb.Helper()
	harm(tb, "mysql", "kill", m.srv.Kill)
}

// Start starts a killed server again on the same address and data, and waits until it has
// recovered.
func (m *MySQL) Start(tb testing.TB) {
	tb.Helper()
	harm(tb, "mysql", "start", m.srv.Start)
	m.ready(tb)
}

// Restart shuts the server down cleanly, and starts it again with args added to its options. The
// address and data stay the same. Restart fails the test unless the server is local.
func (m *MySQL) Restart(tb testing.TB, args ...string) {
	tb.Helper()
	c, ok := m.srv.(*child)
	if !ok {
		tb.Fatal("testenv: only a local MySQL can be restarted")
	}
	harm(tb, "mysql", "stop", func() error { return c.process().ask(syscall.SIGTERM, endWithin) })
	plain := c.command
	c.command = func() *exec.Cmd {
		cmd := plain()
		cmd.Args = append(cmd.Args, args...)
		return cmd
	}
	m.Start(tb)
}

// Log returns the server's most recent output.
func (m *MySQL) Log() string { return m.srv.Log() }

// ProxyMySQL starts a [Proxy] in front of the server that dsn names. It returns the proxy and a DSN
// that connects through it. The proxy is closed when the test ends.
func ProxyMySQL(tb testing.TB, dsn string) (string, *Proxy) {
	tb.Helper()
	account, rest, _ := strings.Cut(dsn, "@tcp(")
	addr, rest, ok := strings.Cut(rest, ")")
	if !ok {
		tb.Fatal("testenv: mysql: the DSN has no TCP address")
	}
	p := proxyFor(tb, &given{addr: addr})
	return account + "@tcp(" + p.Addr() + ")" + rest, p
}

func mysqlDSN(user *url.Userinfo, addr, db string) string {
	password, _ := user.Password()
	return fmt.Sprintf("%s:%s@tcp(%s)/%s", user.Username(), password, addr, db)
}

// mysqlExec runs statements over a connection of its own, and returns the rows of the last one
// that has any.
func mysqlExec(dsn, statements string) ([][]string, error) {
	db, err := sql.Open("mysql", dsn+"?multiStatements=true&autocommit=1")
	if err != nil {
		return nil, err
	}
	defer func() { _ = db.Close() }()
	ctx, cancel := context.WithTimeout(context.Background(), readyWithin)
	defer cancel()
	rows, err := db.QueryContext(ctx, statements)
	if err != nil {
		return nil, err
	}
	defer func() { _ = rows.Close() }()
	var last [][]string
	for more := true; more; more = rows.NextResultSet() {
		columns, _ := rows.Columns() // rows.Err has the error too
		if len(columns) > 0 {
			last = nil
		}
		for rows.Next() {
			row, err := scanText(rows, len(columns))
			if err != nil {
				return nil, err
			}
			last = append(last, row)
		}
	}
	return last, rows.Err()
}

func scanText(rows *sql.Rows, columns int) ([]string, error) {
	values, targets := make([]sql.NullString, columns), make([]any, columns)
	for i := range values {
		targets[i] = &values[i]
	}
	err := rows.Scan(targets...)
	row := make([]string, columns)
	for i, value := range values {
		row[i] = value.String
	}
	return row, err
}
