package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestControlCharactersAreEscaped(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.redis.Do(t, "SET", "fenced:{a\x1b[2J\n\u009bü}:lock", "sesame:5:\x1b]0;label")
	const name = ` $'a\e[2J\n\xc2\x9bü'`
	s.want("fenced list", 0, `\na\\x1b\[2J\\n\\u009bü +held [^\n]* \\x1b\]0;label\n.*has not claimed`)
	s.want("fenced list --json", 0, `"a\\u001b\[2J\\n\\u009bü"`)
	s.want("fenced status"+name, 0, "forever")
	s.want("fenced run -n"+name+" -- true", 75, "label")
	s.want("fenced __complete status a", 0, "^:")
}

func TestListStreamsManyLocks(t *testing.T) {
	testenv.SkipIfShort(t)
	locks := "20000"
	if testenv.Full() {
		locks = "100000"
	}
	s := newShell(t).withPostgres()
	s.redis.Do(t, "EVAL", "for i = 1, "+locks+" do redis.call('SET', 'fenced:{' .. i .. '}:lock', 'h:' .. i .. ':l') end", "0")
	s.sql("insert into fencedstore.fence select n, n, sha256(''), now() from generate_series(1, " + locks + ") n")
	// "fenced list" must start printing before it has read 10,000 locks. It sends one PTTL per
	// lock.
	s.want("fenced list --json | head -1", 141, `"held"`)
	if stats, _ := s.redis.Do(t, "INFO", "commandstats").(string); !regexp.MustCompile(`cmdstat_pttl:calls=\d{4},`).MatchString(stats) {
		t.Errorf("too many locks were read first: %s", stats)
	}
	s.want("fenced list --json | jq 'select(.fence == .mark.id).fence' | sort -u | wc -l", 0, "^"+locks+"\n$")
}

func TestWatchOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	p := s.start("fenced list --watch --interval 100ms", "HOLDER\n\n")
	s.redis.Kill(t)
	s.await(p, "fenced: ")
	s.redis.Start(t)
	s.start(holdJob, "ready")
	s.await(p, "first")
}

func TestListOnATerminalSortsAndRedraws(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("for name in d b e a c; do fenced run $name -n --keep-for 1h -- true; done; script -qec 'fenced list' /dev/null", 0,
		`^NAME  STATE.*\na +kept.*\nb +kept.*\nc +kept.*\nd +kept.*\ne +kept`)
	p := s.start("script -qec 'fenced list --watch --interval 100ms' /dev/null", "NAME")
	testenv.Eventually(t, within, "the list is redrawn", func() bool { return strings.Count(p.Output(), "\x1b[H\x1b[2JNAME") > 1 })
}
