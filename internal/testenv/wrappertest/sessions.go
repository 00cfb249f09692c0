package wrappertest

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
	"testing"

	fencedpg "github.com/fenced-go/fenced/fencedstore/postgres"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/sessiontest"
)

// sessionDatabase describes Postgres behind d for the cases that also run on MySQL.
func sessionDatabase(d Driver) sessiontest.Database {
	db := sessiontest.Database{
		Driver: d.Name,
		Create: func(t *testing.T) string {
			t.Helper()
			return Database(t)
		},
		Proxy: func(t *testing.T, url string) (string, *testenv.Proxy) {
			t.Helper()
			proxy, url := proxied(t, url)
			return url, proxy
		},
		Wrap: func(url string, strict bool) (*sql.DB, error) {
			return fencedpg.OpenSQL(d.Name, url, &fencedpg.ConnectorOptions{Strict: strict})
		},
		NewConnector: func(inner driver.Connector) (driver.Connector, error) { return fencedpg.NewConnector(inner, nil) },
		NewStore:     func(db *sql.DB) (sessiontest.Store, error) { return fencedpg.NewSQL(db, nil) },
		LeaveOpen:    []string{"BEGIN; " + sessiontest.Pay},
		FailOpen:     []string{"BEGIN; " + sessiontest.Pay + "; SELECT 1 / 0"},
		SetTenant:    "SET search_path = a, public",
		ResetTenant:  "RESET search_path",
		ReadTenant:   "SELECT split_part(current_setting('search_path'), ',', 1)",
		SessionID:    "SELECT pg_backend_pid()",
		Echo:         "SELECT $1::int",
		Impatient:    "SET idle_in_transaction_session_timeout = '300ms'",
		// The server has sent the last row long before the loop ends.
		LargeReads: []string{fmt.Sprintf("SELECT n%s FROM generate_series(1, %d) n", strings.Repeat(", n", 29), sessiontest.LargeRows)},
		Commit:     "COMMIT",
	}
	switch d.Name {
	case Pgx.Name, Pgx2.Name:
		db.DropsOpen = true
		db.Commit = "commit"
		db.OwnStatements = []string{"begin", "commit"}
	case "pg":
		db.OwnStatements = []string{"BEGIN", "fencedstore.guard", "COMMIT"}
	}
	return db
}
