package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestStatusShowsHolderWaitersAndSessions(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	holder := s.start("fenced run job --label first -- "+openTransaction, "ready")
	waiter := s.start("fenced run job -- true", "waiting")
	s.want("until fenced status job --json | jq -e '.waiters == 1 and .fence == .mark.id and .ttl_ms > 0'; do sleep .05; done", 0, "true")
	s.want("fenced status job", 0, `holder +first.*waiters +1.*session +pid \d+, application "psql", idle in transaction, open for \S+\n$`)
	s.want("fenced list j; fenced list x", 0, "^NAME.*\njob +held .* 1  first\nNAME[^\n]*\n$")
	s.want("{ fenced list --json; fenced status job; } | grep -cE '[0-9a-f]{32}'", 1, "^0\n$")
	s.want("fenced __complete status j; fenced __complete status --redis $FENCED_REDIS j", 0, "^job\n.*\njob\n")

	for _, line := range []string{"fenced evict job", "echo n | " + releaseJob, "fenced raise", "echo | fenced forget"} {
		s.want(line, 1, `This .*Go ahead.*nothing was changed`)
	}
	s.want("fenced release job --fence 1 --yes", 1, "not held by fence 1,")
	s.want("echo ' Yes' | fenced evict job && fenced evict other", 0, "psql.*Sessions ended: 1 .*No transaction")
	s.want(releaseJob+" -y && touch go", 0, "first.*Released")
	s.wantExit(waiter, 0, "")
	s.wantExit(holder, 76, "released by force")
}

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
