package testenv

import (
	"sync"
	"testing"
)

// Template is a database that is prepared once in a test binary, and copied for each
// test that wants one like it: much quicker than to prepare each.
type Template struct {
	// Prepare fills the empty database at the URL, and leaves no connection to it.
	// An error fails the test that is in need of the database, and the next one
	// tries again.
	Prepare func(url string) error

	mu   sync.Mutex
	name string // "" until it is prepared
}

// Database copies the template; otherwise it is as the function [Database].
func (t *Template) Database(tb testing.TB) string {
	tb.Helper()
	p := SharedPostgres(tb)
	return p.DirectURL(t.NewDatabase(tb, p))
}

// NewDatabase is [Postgres.NewDatabase] with the template's contents. Only the shared server has a
// copy to begin with.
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
