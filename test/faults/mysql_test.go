package faults_test

import (
	"database/sql"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	mysqlmigrations "github.com/fenced-go/fenced/migrations/mysql"
)

// mysqlTables creates a table of current values ("register") and a log of writes ("journal"). A
// trigger lets a single INSERT change both atomically.
const mysqlTables = `CREATE TABLE register (resource VARCHAR(20) PRIMARY KEY, value TEXT NOT NULL, version BIGINT NOT NULL);
CREATE TABLE journal (resource VARCHAR(20), version BIGINT, value VARCHAR(40) PRIMARY KEY, saw TEXT, fence_id BIGINT, holder TEXT);
CREATE TRIGGER apply BEFORE INSERT ON journal FOR EACH ROW BEGIN
	UPDATE register SET value = NEW.value, version = version + 1 WHERE resource = NEW.resource;
	SET NEW.version = (SELECT version FROM register WHERE resource = NEW.resource);
END`

var mysqlQueries = registerQueries{
	read:  "SELECT value FROM register WHERE resource = ?",
	write: "INSERT INTO journal (resource, value, saw, fence_id, holder) VALUES (?, ?, ?, ?, ?)",
}

func newMySQLRegister(s faultSetup) (register, error) {
	open := func() (*sql.DB, error) { return mysql.OpenSQL("mysql", s.MySQL, nil) }
	db, err := open()
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(maxConns)
	db.SetMaxIdleConns(maxConns)
	claimDB, err := s.handleForClaims(db, open)
	if err != nil {
		return nil, err
	}
	store, err := mysql.NewSQL(claimDB, &mysql.Options{LockTimeout: lockTimeout, EvictAfter: evictAfter})
	return sqlRegister{db, store, mysqlQueries}, err
}

func (r *faultRun) withMySQL(server *testenv.MySQL) (db string) {
	r.Helper()
	db = server.NewDatabase(r)
	server.Do(r, db, mysqlmigrations.UpSQL())
	r.tables(server, db, mysqlTables)
	r.setup.MySQL = server.DSN(db)
	r.harm(processFaults(r.T, "mysql", server)...)
	return db
}

// protectMySQL makes the table "register" refuse writes without the fence of the row's resource.
func (r *faultRun) protectMySQL() {
	r.Helper()
	db, err := sql.Open("mysql", r.setup.MySQL)
	if err != nil {
		r.Fatal(err)
	}
	defer func() { _ = db.Close() }()
	if err := mysql.ProtectBy(r.Context(), db, "register", "resource", ""); err != nil {
		r.Fatal(err)
	}
	r.setup.Protected = true
}

func mysqlAtAddr(t *testing.T, dsn, addr string) string {
	t.Helper()
	config, err := mysqldriver.ParseDSN(dsn)
	if err != nil {
		t.Fatal(err)
	}
	config.Addr = addr
	return config.FormatDSN()
}
