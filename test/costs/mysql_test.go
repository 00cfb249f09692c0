package costs_test

import (
	"database/sql"
	"database/sql/driver"
	"testing"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/migrations/mysql/migrate"
)

var mysqlQueries = queries{
	read:  "SELECT balance FROM account WHERE id = ?",
	write: "UPDATE account SET balance = ? WHERE id = ?",
}

// newMySQL starts MySQL and Redis. It counts commits by the Xid events in MySQL's binary log.
func newMySQL(t *testing.T) *site {
	t.Helper()
	server := testenv.NewMySQL(t, "--log-bin", "--server-id=1")
	database := server.NewDatabase(t)
	server.Do(t, database, createTable)
	server.Do(t, database, insertRow)
	s := &site{redis: testenv.NewRedis(t), address: server.DirectDSN(database)}
	_, err := migrate.Up(t.Context(), openDB(t, s.mysql(t)))
	must(t, err)
	logs := server.Do(t, database, "SHOW BINARY LOGS")
	newestLog := logs[len(logs)-1][0]
	s.commits = func(t *testing.T) (n int64) {
		t.Helper()
		const eventType = 2 // index of the Event_type column
		for _, event := range server.Do(t, database, "SHOW BINLOG EVENTS IN '"+newestLog+"'") {
			if event[eventType] == "Xid" {
				n++
			}
		}
		return n
	}
	return s
}

func interpolateParams(config *mysqldriver.Config) error {
	config.InterpolateParams = true
	return nil
}

func (s *site) mysql(t *testing.T, opts ...mysqldriver.Option) driver.Connector {
	t.Helper()
	config, err := mysqldriver.ParseDSN(s.address)
	must(t, err)
	must(t, config.Apply(opts...))
	config.DialFunc = s.dialer.DialContext
	connector, err := mysqldriver.NewConnector(config)
	must(t, err)
	return connector
}

func (s *site) openMySQL(t *testing.T, inner driver.Connector) *client {
	t.Helper()
	connector, err := mysql.NewConnector(inner, nil)
	must(t, err)
	db := openDB(t, connector)
	store := newMySQLStore(t, db)
	c := s.newClient(t, store)
	c.db = db
	c.bare = mysqlQueries.jobs(openDB(t, inner))
	c.guarded = mysqlQueries.jobs(db)
	c.useDoTx(store, mysqlQueries)
	return c
}

func newMySQLStore(t *testing.T, db *sql.DB) *mysql.SQLStore {
	t.Helper()
	store, err := mysql.NewSQL(db, nil)
	must(t, err)
	return store
}
