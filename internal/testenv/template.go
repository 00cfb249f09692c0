package testenv

import (
	"sync"
	"testing"
)

// Template is a Postgres database that is prepared once per test binary, and then copied for each
// test. Copying is much faster than preparing each test's database.
type Template struct {
	// Prepare populates the empty database at url. It must close its connections before it returns.
	// An error fails the test that asked for the database, and the next test calls Prepare again.
	Prepare func(url string) error

	mu   sync.Mutex
	name string // "" until it is prepared
}

// Database is like the function [Database], but the new database is a copy of the template.
func (t *Template) Database(tb testing.TB) string {
	tb.Helper()
	p := SharedPostgres(tb)
	return p.DirectURL(t.NewDatabase(tb, p))
}

// NewDatabase is like [Postgres.NewDatabase], but the new database has the template's contents. If
// p is the shared server, NewDatabase copies the template. On any other server, it calls Prepare
// for each new database.
func (t *Template) NewDatabase(tb testing.TB, p *Postgres) string {
	tb.Helper()
	if p.isShared() {
		return p.copyDatabase(tb, t.prepared(tb, p))
	}
	name := p.NewDatabase(tb)
	if err := t.Prepare(p.DirectURL(name)); err != nil {
		tb.Fatalf("testenv: postgres: template: %v", err)
	}
	return name
}

func (t *Template) prepared(tb testing.TB, p *Postgres) string {
	tb.Helper()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.name != "" {
		return t.name
	}
	name := createDatabase(tb, p, "template1")
	if err := t.Prepare(p.DirectURL(name)); err != nil {
		p.dropDatabase(tb, name)
		tb.Fatalf("testenv: postgres: template: %v", err)
	}
	shared.Lock()
	defer shared.Unlock()
	shared.templates = append(shared.templates, name)
	t.name = name
	return name
}
