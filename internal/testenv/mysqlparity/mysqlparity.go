// Package mysqlparity sets up the comparison of package parity for MySQL.
package mysqlparity

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/mysql"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/parity"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// Params lists sets of DSN parameters that select different code paths in the driver. The first set
// is empty, for the driver's defaults.
var Params = []string{
	"", "interpolateParams=true", "parseTime=true&clientFoundRows=true&columnsWithAlias=true",
	"multiStatements=true", "multiStatements=true&interpolateParams=true&parseTime=true",
}

// Schema creates the tables on which the handles are compared.
const Schema = `
CREATE TABLE item (id BIGINT PRIMARY KEY, qty INT CHECK (qty >= 0), note TEXT, mood ENUM('sad', 'glad')) CHARSET utf8mb4;
CREATE TABLE tag (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(8) NOT NULL UNIQUE, n INT NOT NULL DEFAULT 0);
CREATE TABLE typed (id INT AUTO_INCREMENT PRIMARY KEY, flag BOOL, i BIGINT, u BIGINT UNSIGNED, f FLOAT, d DOUBLE, money DECIMAL(20,4),
  s VARCHAR(20), txt TEXT, bin BLOB, day DATE, moment DATETIME(6), span TIME, yr YEAR, doc JSON, choice ENUM('x','y'), bits BIT(8)) CHARSET utf8mb4;
CREATE PROCEDURE list_tags() SELECT name FROM tag ORDER BY id;`

var database = parity.Database{
	Runs:          1,
	Reset:         "BEGIN; " + parity.Items + "; DELETE FROM typed; DELETE FROM tag; INSERT INTO tag VALUES (1, 'a', 1), (2, 'b', 2), (3, 'c', 3); COMMIT",
	Dump:          "SELECT * FROM item ORDER BY id; SELECT * FROM tag ORDER BY id; SELECT * FROM typed ORDER BY id",
	QuestionMarks: true,
	Sentinels: []error{
		fencedstore.ErrFenceReused, mysql.ErrRolledBack, mysql.ErrBusy, mysql.ErrPoolExhausted, mysql.ErrSavepoint,
		mysql.ErrSchema, mysql.ErrRights, mysql.ErrReadOnly, mysql.ErrUnsafe, mysql.ErrNumbering,
	},
	ErrorDetail: error.Error,
	Differences: []parity.Difference{{
		Reason: "a savepoint outside a transaction is refused",
		Explains: func(m parity.Mismatch) bool {
			return !m.InTx && m.Refuses(`^(SAVEPOINT|ROLLBACK TO|RELEASE SAVEPOINT) a$`)
		},
		Example: []parity.Step{parity.Exec("SAVEPOINT a")},
		Bare:    "RowsAffected: 0",
		Fenced:  fmt.Sprintf("%q", fencedstore.ErrInvalidArgument),
	}},
}

// NewComparison returns a Comparison whose bare, fenced and unfenced sides each have a new database
// on server. Their handles use the DSN parameters params. The fenced side holds fence 1 on the
// resource "r".
func NewComparison(t *testing.T, server *testenv.MySQL, params string) *parity.Comparison {
	t.Helper()
	keep := func(db *sql.DB, err error) *sql.DB {
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = db.Close() })
		return db
	}
	newSide := func(open func(driver, dsn string) (*sql.DB, error)) (*parity.Side, *sql.DB) {
		name := server.NewDatabase(t)
		server.Do(t, name, migrations.UpSQL()+Schema)
		db := keep(open("mysql", server.DirectDSN(name)+"?"+params))
		admin := keep(sql.Open("mysql", server.DirectDSN(name)+"?multiStatements=true&autocommit=1"))
		return &parity.Side{Session: parity.NewSQLSession(db), Ctx: t.Context(), Admin: admin, Name: name}, db
	}
	openWrapped := func(driver, dsn string) (*sql.DB, error) { return mysql.OpenSQL(driver, dsn, nil) }
	bare, _ := newSide(sql.Open)
	unfenced, _ := newSide(openWrapped)
	fenced, db := newSide(openWrapped)

	store, err := mysql.NewSQL(db, nil)
	if err != nil {
		t.Fatal(err)
	}
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: fencedstore.NewHolder()}
	fenced.Ctx = fencedstore.WithTenures(t.Context(), fencedstore.Tenure{Fence: f, Lease: lease{store}})
	if err := store.Claim(fenced.Ctx, f); err != nil {
		t.Fatal(err)
	}
	return &parity.Comparison{Database: database, Bare: bare, Fenced: fenced, Unfenced: unfenced}
}

// lease is that of a healthy lock with these stores.
type lease []fencedstore.Claimer

// Remaining implements [fencedstore.Lease].
func (lease) Remaining() time.Duration { return time.Hour }

// Released implements [fencedstore.Lease].
func (lease) Released() bool { return false }

// Stores implements [fencedstore.Lease].
func (l lease) Stores() []fencedstore.Claimer { return l }
