package testenv

import (
	"crypto/rand"
	"strings"
	"testing"
)

// NewDatabase makes an empty database and returns its name. It is dropped when the test ends.
func (p *Postgres) NewDatabase(tb testing.TB) string {
	tb.Helper()
	return p.copyDatabase(tb, "template1")
}

// copyDatabase is NewDatabase from a template.
func (p *Postgres) copyDatabase(tb testing.TB, template string) string {
	tb.Helper()
	name := createDatabase(tb, p, template)
	tb.Cleanup(func() { p.dropDatabase(tb, name) })
	return name
}

func createDatabase(tb testing.TB, p *Postgres, template string) string {
	tb.Helper()
	name := randomName()
	p.administer(tb, "CREATE DATABASE "+name+" TEMPLATE "+template+p.administer(tb, howToCopy)[0][0])
	return name
}

// randomName names a database or an account.
func randomName() string { return "fenced_test_" + strings.ToLower(rand.Text()[:12]) }

func (p *Postgres) dropDatabase(tb testing.TB, name string) {
	tb.Helper()
	p.administer(tb, "DROP DATABASE "+name+" WITH (FORCE)")
}

// howToCopy asks for the quickest way to copy a template. Copying its files instead
// of logging each page takes two checkpoints, which are cheap where nothing is synced.
const howToCopy = "SELECT CASE WHEN current_setting('server_version_num')::int >= 150000" +
	" AND NOT current_setting('fsync')::boolean THEN ' STRATEGY file_copy' ELSE '' END"

// maxIdle bounds the idle connections of [Postgres.administer].
const maxIdle = 4

// administer is [Postgres.Do] for making and dropping databases. It reuses connections, because
// their processes cost more than the copy of a database.
func (p *Postgres) administer(tb testing.TB, sql string) [][]string {
	tb.Helper()
	c, err := p.idleOrNewConn()
	if err != nil {
		tb.Fatalf("testenv: postgres: %v: %s", err, sql)
	}
	rows, err := c.exec(sql)
	if err != nil {
		_ = c.Close()
		tb.Fatalf("testenv: postgres: %v: %s", err, sql)
	}
	select {
	case p.idle <- c:
	default:
		_ = c.Close()
	}
	return rows
}

func (p *Postgres) idleOrNewConn() (*pgConn, error) {
	select {
	case c := <-p.idle:
		return c, nil
	default:
		return pgDial(p.at(p.srv.Addr(), ""))
	}
}
