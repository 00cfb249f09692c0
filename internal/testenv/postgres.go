package testenv

import (
	"fmt"
	"net/url"
	"os"
	"testing"
	"time"
)

// Postgres is a Postgres server behind a [Proxy].
type Postgres struct {
	Proxy *Proxy
	srv   Server
	base  url.URL // who logs in, and how; host and database are filled in
	// idle has the connections that make and drop databases. It is nil unless the server is shared,
	// because a test may kill a server of its own.
	idle chan *pgConn
}

// NewPostgres starts an empty server, and stops it when the test ends. args are extra command-line
// arguments for postgres, such as "-c", "fsync=on". A test that only needs its own database should
// use [Database], which is faster.
//
// By default, committed data survives [Postgres.Kill], and logical decoding is enabled.
func NewPostgres(tb testing.TB, args ...string) *Postgres {
	tb.Helper()
	return postgresOn(tb, startOwn(tb, "postgres", func(p Provider) (Server, error) { return p.Postgres(args) }))
}

// NewPostgresFrom is like [NewPostgres], but uses only the provider p. It calls [Missing] if p is
// unavailable or FENCED_TEST_MODE excludes p.
func NewPostgresFrom(tb testing.TB, p Provider, args ...string) *Postgres {
	tb.Helper()
	return postgresOn(tb, startFrom(tb, p.Name(), p, func(p Provider) (Server, error) { return p.Postgres(args) }))
}

func postgresOn(tb testing.TB, s Server) *Postgres {
	tb.Helper()
	p := newPostgres(s)
	tb.Cleanup(func() { stopServer(tb, "postgres", s) })
	p.ready(tb)
	p.Proxy = proxyFor(tb, s)
	return p
}

func newPostgres(s Server) *Postgres {
	p := &Postgres{srv: s}
	p.base = url.URL{Scheme: "postgres", User: url.User("postgres"), Path: "/postgres", RawQuery: "sslmode=disable"}
	if _, ok := s.(*given); ok {
		if u, err := url.Parse(os.Getenv("FENCED_TEST_POSTGRES_URL")); err == nil {
			p.base = *u
		}
	}
	return p
}

func (p *Postgres) ready(tb testing.TB) {
	tb.Helper()
	if err := waitReady(p.srv, p.probe); err != nil {
		tb.Fatalf("testenv: postgres: %v", err)
	}
}

func (p *Postgres) probe() error {
	_, err := pgExec(p.at(p.srv.Addr(), ""), "SELECT 1")
	return err
}

// at is the URL of a database, "" for the one that always exists.
func (p *Postgres) at(addr, db string) *url.URL {
	u := p.base
	u.Host = addr
	if db != "" {
		u.Path = "/" + db
	}
	return &u
}

// URL returns a URL that connects to the database db through the proxy. The URL stays the same
// across restarts. The database must exist; "postgres" always does.
func (p *Postgres) URL(db string) string { return p.at(p.Proxy.Addr(), db).String() }

// DirectURL is like [Postgres.URL], but bypasses the proxy and its faults.
func (p *Postgres) DirectURL(db string) string { return p.at(p.srv.Addr(), db).String() }

// Addr returns the host:port of the server's proxy.
func (p *Postgres) Addr() string { return p.Proxy.Addr() }

// DirectAddr returns the server's own host:port, which bypasses the proxy.
func (p *Postgres) DirectAddr() string { return p.srv.Addr() }

// Do runs one or more SQL statements in the database db, bypassing the proxy. It returns the rows
// of the last result set as strings, with "" for NULL. An error fails the test.
func (p *Postgres) Do(tb testing.TB, db, sql string) [][]string {
	tb.Helper()
	rows, err := pgExec(p.at(p.srv.Addr(), db), sql)
	if err != nil {
		tb.Fatalf("testenv: postgres: %v: %s", err, sql)
	}
	return rows
}

// Pause stops every process of the server as SIGSTOP does: connections stay,
// nothing answers.
func (p *Postgres) Pause(tb testing.TB) {
	tb.Helper()
	harm(tb, "postgres", "pause", p.srv.Pause)
}

// Resume ends a pause.
func (p *Postgres) Resume(tb testing.TB) {
	tb.Helper()
	harm(tb, "postgres", "resume", p.srv.Resume)
}

// Kill kills all of the server's processes with SIGKILL.
func (p *Postgres) Kill(tb testing.TB) {
	tb.Helper()
	harm(tb, "postgres", "kill", p.srv.Kill)
}

// Start starts a killed server again on the same address and data, and waits
// until it has recovered.
func (p *Postgres) Start(tb testing.TB) {
	tb.Helper()
	harm(tb, "postgres", "start", p.srv.Start)
	p.ready(tb)
}

// Log returns the server's most recent output.
func (p *Postgres) Log() string { return p.srv.Log() }

// EnableTLS turns TLS on, with a certificate and its key in PEM. The server writes the files
// itself, because they must belong to its user.
func (p *Postgres) EnableTLS(tb testing.TB, cert, key []byte) {
	tb.Helper()
	for file, text := range map[string][]byte{"server.crt": cert, "server.key": key} {
		p.Do(tb, "", fmt.Sprintf(`COPY (SELECT string_to_table('%s', E'\n')) TO PROGRAM 'umask 077; cat >%s'`, text, file))
	}
	p.Do(tb, "", "ALTER SYSTEM SET ssl = on")
	p.Do(tb, "", "SELECT pg_reload_conf()")
	Eventually(tb, time.Minute, "TLS is on", func() bool { return p.Do(tb, "", "SHOW ssl")[0][0] == "on" })
}
