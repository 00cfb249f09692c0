package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/fenced-go/fenced/internal/testenv"
	migrations "github.com/fenced-go/fenced/migrations/mysql"
)

// behindPausedPooler connects the shell to its database through a paused PgBouncer.
func (s *shell) behindPausedPooler() (resume func()) {
	s.t.Helper()
	url := testenv.SharedPostgres(s.t).DirectURL(s.db)
	user := testenv.SharedPostgres(s.t).Do(s.t, "", "select current_user")[0][0]
	pooler := testenv.NewPgBouncer(s.t, url, "admin_users = "+user)
	s.env = append(s.env, "FENCED_POSTGRES="+pooler.URL(s.t, url))
	// A paused PgBouncer accepts logins only if it has connected before, so connect once now.
	s.want("fenced status job", 0, "free")
	console := testenv.SharedPostgres(s.t).DirectURL("pgbouncer")
	pooler.Do(s.t, console, "PAUSE")
	return func() { pooler.Do(s.t, console, "RESUME") }
}

func TestRunGivesUpOnAPausedPooler(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.behindPausedPooler()
	s.want("timeout 60 fenced run job --wait 3s -- echo ran", 125, "^fenced: cannot use Postgres: it has accepted the login, but has not answered within 50s;[^\n]*\n$")
}

func TestRunWaitsForADatabaseThatWakesUp(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	resume := s.behindPausedPooler()
	p := testenv.Start(t, s.command("fenced run job --wait 3s --no-pgoptions -- echo ran"))
	<-time.After(15 * time.Second)
	resume()
	s.wantExit(p, 0, "^ran\n$")
}

func TestRunEndsIfMySQLDoesNotAnswerItsLastCommit(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withMySQL(migrations.UpSQL())
	dsn, proxy := testenv.ProxyMySQL(t, testenv.SharedMySQL(t).DirectDSN(s.db))
	proxy.OnRequest(func(request []byte) {
		if bytes.HasSuffix(request, []byte("COMMIT")) {
			<-t.Context().Done()
		}
	})
	s.want("fenced run job --mysql '"+dsn+"' --max-hold 1s -- sleep 60", 124, "after the command had ended: .*outcome.*--max-hold of 1s has passed")
	s.want("fenced run job --no-wait -- echo ran", 0, "ran")
}

func TestReadsEndIfTheDatabaseFallsSilent(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	onPostgres := newShell(t).withPostgres()
	onMySQL := newShell(t).withMySQL(migrations.UpSQL())
	const name = "nightly"
	const cause = "has not answered all queries within"
	cases := []struct {
		s                       *shell
		command, silentAt, want string
	}{
		{onPostgres, "check", "pg_trigger", "^critical[^\n]*" + cause + ".*warning +idle"},
		{onPostgres, "status " + name, "fencedstore", cause + ".*state +kept"},
		{onPostgres, "status " + name, name, "state +kept.*" + cause},
		{onPostgres, "list", name, name + ".*" + cause},
		{onPostgres, "migrate status", "fencedstore", cause},
		{onMySQL, "check", "wait_timeout", "^critical[^\n]*" + cause + ".*notice +tables"},
		{onMySQL, "status " + name, "fenced_marks", cause + ".*state +kept"},
		{onMySQL, "list", "fenced_marks", cause + ".*" + name},
		{onMySQL, "migrate status", "version", cause},
	}
	for _, s := range []*shell{onPostgres, onMySQL} {
		s.want("fenced run "+name+" --no-wait --keep-for 5m -- true", 0, "")
	}
	var processes []*testenv.Process
	for _, c := range cases {
		flag, proxy := c.s.proxyDatabase(c.s == onMySQL)
		proxy.CutRepliesAt(c.silentAt)
		processes = append(processes, testenv.Start(t, c.s.command("timeout 60 fenced "+c.command+" "+flag)))
	}
	for i, c := range cases {
		c.s.wantExit(processes[i], 1, c.want)
	}
}

// proxyDatabase starts a proxy for the shell's database. flag makes fenced connect through it.
func (s *shell) proxyDatabase(isMySQL bool) (flag string, _ *testenv.Proxy) {
	s.t.Helper()
	if isMySQL {
		dsn, proxy := testenv.ProxyMySQL(s.t, testenv.SharedMySQL(s.t).DirectDSN(s.db))
		return "--mysql '" + dsn + "'", proxy
	}
	server := testenv.SharedPostgres(s.t)
	proxy, err := testenv.NewProxy(server.DirectAddr())
	must(s.t, err)
	s.t.Cleanup(func() { _ = proxy.Close() })
	return "--postgres '" + strings.Replace(server.DirectURL(s.db), server.DirectAddr(), proxy.Addr(), 1) + "'", proxy
}
