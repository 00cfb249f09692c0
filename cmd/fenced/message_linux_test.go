package main

import (
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

var goWords = regexp.MustCompile(`fencedlock|fencedstore:|[ (](postgres|redis|mysql|exec|migrate):\s|\*\w+\.|Options|strconv|migrate\.Up|context |arg\(s\)`)

func TestErrorsSpeakToOperators(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	server := testenv.SharedPostgres(t)
	s.env = append(s.env, "EMPTY="+server.DirectURL(server.NewDatabase(t)))
	s.want(`fenced run job -- sh -c 'fenced release job --fence $FENCED_FENCE_ID --now --yes >/dev/null'`, 76, "status 0, but fence ")
	// From now on, no claim gets an answer. A locked table would not do: the claim's own lock_timeout
	// can end the wait before --wait does.
	s.sql(`create function hang() returns trigger language plpgsql as 'begin perform pg_sleep(600); return new; end';
		create trigger hang before insert on fencedstore.fence for each row execute function hang()`)
	for _, c := range []struct {
		args string
		code int
		want string
	}{
		{"run busy --wait 50ms -- true", 125, "--wait of 50ms has passed before the servers had answered; wait longer"},
		{"run job -n -w 1s -- true", 125, "either --wait or --no-wait"},
		{"run job --postgres $EMPTY -- true", 125, "fenced migrate up"},
		{"run job --postgres $EMPTY --once k -- true", 125, "fenced migrate up"},
		{"run job --postgres 127.0.0.1:1 -- true", 125, "connection refused"},
		{"run job -E 999 -- true", 125, "from 0 to 255"},
		{"list --quorum", 1, "--redis has 1"},
		{"run job -- missing", 127, `"missing" was not found; check`},
		{"run job -- 'echo hi'", 127, "sh -c"},
		{"run job -- 'A=1 true'", 127, "sh -c"},
		{`run job --once $(date "+%F %T") -- true`, 125, "quote a value that has spaces"},
		{"run job --", 125, "give the command after the --"},
		{"--no-wait run job -- true", 1, "--no-wait; a command's flags follow its name"},
		{"--json status job", 1, "--json; a command's flags follow its name"},
		{"-n run job -- true", 1, "flags follow its name"},
		{"rnu --no-wait job -- true", 1, `unknown command "rnu"`},
		{`list --redis "redis://u:open sesame@$FENCED_REDIS"`, 1, "--redis: an address is not valid; write a space in a password as %20"},
		{`list --redis "redis://u:1 sesame%zz x@$FENCED_REDIS"`, 1, "%20"},
		{`list --quorum --redis "$FENCED_REDIS,redis://:open sesame@$FENCED_REDIS"`, 1, "%20"},
		{"run job -- /", 126, "must be an executable file"},
		{"run job --ttl 1ms -- true", 125, "--ttl is 1ms"},
		{"run a --once -- true", 125, "--once needs a key"},
		{"run -- true", 125, "give the name of one lock"},
		{"run '' -- true", 125, "NAME is empty"},
		{"list --redis rediss://$FENCED_REDIS --redis-ca missing", 1, "--redis-ca: open missing"},
		{"list --redis rediss://$FENCED_REDIS --redis-cert missing", 1, "--redis-cert or --redis-key: open missing"},
		{"status", 1, "give the name of one lock: fenced status NAME"},
		{"evict a b", 1, "give the name of one lock"},
		{"status job --nope", 1, "see fenced status --help"},
		{"status job --redis 127.0.0.1:1", 1, "check the address"},
		{"release job --fence 4000000000000000", 1, "fenced status shows"},
		{"runs a b", 1, "at most one prefix"},
		{"runs --max-age 0", 1, "must be positive"},
	} {
		p := testenv.Start(t, s.command("fenced "+c.args))
		s.wantExit(p, c.code, "^fenced: [^\n]*"+c.want+"[^\n]*\n$")
		if out := p.Output(); goWords.MatchString(out) || strings.Count(out, c.want) != 1 {
			t.Errorf("%s: got %q, want %q once, and no names of Go", c.args, out, c.want)
		}
	}
}

// The claim gives up shortly before --wait ends. On a busy machine, its answer can come too late.
func TestWaitOnALockedTableSpeaksToOperators(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.start(psql+`-c begin -c 'lock fencedstore.fence' -c '\! echo ready; sleep 600'`, "ready")
	p := testenv.Start(t, s.command("fenced run busy --wait 1s -- true"))
	s.wantExit(p, 125, "^fenced: [^\n]*(the table of marks may be locked|--wait of 1s has passed)[^\n]*\n$")
	if out := p.Output(); goWords.MatchString(out) {
		t.Errorf("got %q, want no names of Go", out)
	}
}

func TestErrorsNameTheirCause(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.write("crlf", "#!/bin/sh\r")
	s.want("fenced run job -- ./crlf", 127, "interpreter.*CRLF")
	s.want("fenced status ''", 1, `^fenced: NAME is empty: is a shell variable unset\?\n$`)
	s.want("fenced raise --to 9223372036854775807 --yes", 1, "--to must be")
	s.want("fenced check --quorum", 1, "--redis has 1 nodes")
	s.want("FENCED_QUORUM=yes fenced list", 1, "^fenced: FENCED_QUORUM: write true or false\n$")
	s.redis.Do(t, "ACL", "SETUSER", "worker", "on", ">pw", "~*", "&*", "+@all", "-scan")
	s.want("fenced list --redis worker:pw@$FENCED_REDIS", 1, `\+scan`)
	s.want("fenced runs --redis worker:pw@$FENCED_REDIS", 1, `'scan' command.*rights on every server`)
	s.withRole("version")
	for _, args := range []string{"status job", "forget --yes", "raise --yes", "run job -- true", "run job --once day -- true"} {
		p := testenv.Start(t, s.command("! fenced "+args))
		s.wantExit(p, 0, "rights missing.*`fenced grants ")
		if out := p.Output(); strings.Count(out, "rights missing") > 1 || strings.Count(out, "fenced grants") > 1 || strings.Contains(out, "Marks deleted") {
			t.Errorf(`%s: got %q, want "rights missing" and "fenced grants" at most once each, and no "Marks deleted"`, args, out)
		}
	}
	s.sql("alter function fencedstore.once rename to gone")
	s.want("fenced run job --once day -- true", 125, "^fenced: --once: schema")
}

func TestMistakesDoNotLookHealthy(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced run billing -- true; fenced status biling", 0, "note +No use of this name")
	s.want("fenced status billing", 0, "exit +0\n$")
	s.want("fenced list 'billing/*'; fenced runs 'bill*'", 0, "^fenced: [^\n]*not as a pattern.*not as a pattern")
	s.want("fenced run --help", 0, `\n  fenced run NAME \[flags\] -- COMMAND \[ARG...\]\n`)
}

func TestRehearsalFitsATerminal(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("{ fenced rehearse --ttl 1s; fenced rehearse --watch 1s; fenced rehearse --redis 127.0.0.1:1; } | grep -E '.{101}'", 1, "^$")
}

func TestWrongRoleOrDatabaseHasNoRemarkOnTLS(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	address, err := url.Parse(testenv.SharedPostgres(t).DirectURL(s.db))
	must(t, err)
	address.RawQuery = "sslmode=prefer"
	for _, setting := range []string{"user=nobody", "dbname=nobody"} {
		for _, command := range []string{"migrate status", "check", "rehearse"} {
			p := testenv.Start(t, s.command("fenced "+command+" --postgres '"+address.String()+"&"+setting+"'"))
			s.wantExit(p, 1, address.Port()+`[^\n]*FATAL: [^\n]*"nobody"`)
			wantNo(t, p, "TLS")
		}
	}
}

func TestMissingClaimNamesNoGoOption(t *testing.T) {
	t.Parallel()
	text := describe(&fencedstore.NotClaimedError{Fence: fencedstore.Fence{Resource: "job", ID: 1}})
	if goWords.MatchString(text) || !strings.HasSuffix(text, "was the database restored?") {
		t.Errorf("got %q, want a question about a restore, and no names of Go", text)
	}
}
