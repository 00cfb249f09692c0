package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/fencedlock"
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

func TestDisagreementsAreExplained(t *testing.T) {
	t.Parallel()
	held, free := fencedlock.Status{Held: true, FenceID: 10, Newest: 17}, fencedlock.Status{Newest: 17}
	open := []sessionView{{PID: 1}}
	for _, c := range []struct {
		status fencedlock.Status
		mark   markView
		want   string
	}{
		{held, markView{ID: 10, Sessions: open}, ""},
		{held, markView{ID: 17}, ""},
		{free, markView{ID: 17}, ""},
		{held, markView{ID: 9}, "has not claimed"},
		{held, markView{ID: 9}, "not among its Stores. Run fenced raise only if"},
		{held, markView{ID: 1000}, "not among its Stores"},
		{fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"}, markView{ID: 9}, ""},
		{fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"}, markView{ID: 9, Sessions: []sessionView{{PID: 1}}}, "former holder"},
		{held, markView{ID: 9, Sessions: open}, "claim waits"},
		{held, markView{ID: 18}, "refuses this holder"},
		{free, markView{ID: 18}, "no fence as high"},
		{free, markView{ID: 9, Sessions: open}, "former holder"},
		{free, markView{Sessions: []sessionView{{Prepared: "p"}}}, "ROLLBACK PREPARED"},
	} {
		if got := explainMismatch(c.status, c.mark); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v: got %q", c, got)
		}
	}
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
	// The first line comes before the scan is over.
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

func TestCheckSaysWhatItLeftOut(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("FENCED_POSTGRES= fenced check", 0, "skipped .Postgres.*FENCED_POSTGRES")
	s.want("FENCED_REDIS= fenced check", 0, "skipped .Redis.*FENCED_REDIS")
	s.want("fenced check | grep -c 'skipped\\|pooler'", 1, "^0\n$")
}

func TestCheckOfAFullServerNamesTheMemory(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1")
	s.want("fenced check", 1, "OOM[^\n]*\n +remedy: [^\n]*maxmemory")
}

func TestRaiseAndForget(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("insert into fencedstore.fence select n, n, sha256(''), now() - interval '9 days' from generate_series(1, 2500) n")
	s.want("fenced raise -y", 1, "pass --to")
	s.want("fenced raise -y --to 11", 0, "raised: 10\n")
	s.want("fenced forget -y --one-counter", 0, "deleted: 0\n")
	s.want("fenced forget -y --one-counter --older-than 7d", 0, "deleted: 2490\n")
	s.want("fenced status 99", 0, "2500, no claim on record")
}

func TestRunRecoversAfterRaise(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced run job -- true && fenced raise --yes && fenced status job", 0, "Redis has no fence as high as the mark")
	s.want("fenced run job -- echo recovered", 0, "recovered")
}

func TestScriptForSQLMigrateOnlyAddsAnnotations(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced migrate sql --sql-migrate | sed -n 1,2p", 0, `^-- \+migrate Up\n-- \+migrate StatementBegin\n$`)
	s.want("fenced migrate sql --sql-migrate | grep -v '^-- +migrate ' | diff - <(fenced migrate sql)", 0, "^$")
}

func TestMigrateAndCheck(t *testing.T) {
	t.Parallel()
	s, server := newShell(t), testenv.SharedPostgres(t)
	s.db = server.NewDatabase(t)
	s.env = append(s.env, "FENCED_POSTGRES="+server.DirectURL(s.db))
	s.want("fenced check", 1, "^critical schema.*remedy: run fenced migrate up")
	s.want("fenced run job -- echo ran", 125, "fenced migrate up")
	s.want("fenced migrate sql | sed '/^-- fenced: 00005/,$d' | "+psql+"-q && fenced migrate status --json", 0, `00004[^}]*applied.*00005[^}]*pending`)
	s.want("fenced status job", 1, "marks are not shown.*fenced migrate up.*state +free")
	s.want("fenced check", 0, "migrations are pending")
	s.want("fenced migrate up && fenced migrate up", 0, "^applied +00005.*up to date")
	s.want("fenced check --json", 0, `"name":"persistence".*"remedy".*no table is protected`)
	s.want("fenced check 2>&1 >/dev/null", 0, "^$")
	s.want("fenced check", 0, "warning +persistence .Postgres.: fsync is off, so a power loss can lose claims\n +remedy: set fsync = on\n")

	s.sql(`create table a (v int) partition by list (v); create table a1 partition of a default; create table b (v int);
		select fencedstore.protect('a', 'warn'), fencedstore.protect_by('b', 'v', 'b/', p_warn => true)`)
	s.want("fenced check", 0, "b is on trial.*a is protected.*a1 is protected")
	s.sql("create table c (v int); select fencedstore.protect_by_except_inserts('c', 'v', 'c/')")
	s.want("fenced check", 0, "c is protected except for inserts")
	s.sql("alter table a1 disable trigger all")
	s.redis.Do(t, "CONFIG", "SET", "maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
	s.want("fenced check", 1, "critical eviction.*critical tables .Postgres.: a1 has a disabled")
	s.redis.Kill(t)
	s.want("fenced check", 1, "critical connection .Redis.*b is on trial")
}

func TestTicketIsShownAsWaitingForItsReceiver(t *testing.T) {
	t.Parallel()
	view := newLockView(fencedlock.Status{Held: true, FenceID: 10, Label: "ticket of web/7"})
	if len(view.Notes) != 1 || !strings.Contains(view.Notes[0], "a ticket that waits for its receiver") {
		t.Errorf("got the notes %q", view.Notes)
	}
}

// raise holds the table of marks while it rewrites them, which no timeout ends.
func TestRaisePromisesNoLimitForThePause(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced raise", 1, "wait until all marks are rewritten.*minutes.*fenced forget")
	s.want("fenced raise 2>&1 | grep 'pause for up to'", 1, "^$")
}

func TestRaiseToAnIDPromisesNothingOfHigherFences(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced raise", 1, "All current holders will be refused")
	s.want("fenced raise --to 5000", 1, "A holder with a higher ID is still accepted")
	s.want("fenced raise --to 5000 2>&1 | grep 'All current holders'", 1, "^$")
}

func TestForgetLeavesOnlyMarksInUse(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("insert into fencedstore.fence select n, n, sha256('h'), now() - interval '40 days' from generate_series(1, 5001) n")
	s.start(psql+`-c begin -c "select fencedstore.guard('1', 1, 'h')" -c '\! echo ready; sleep 600'`, "ready")
	s.want("fenced forget -y --one-counter", 0, "deleted: 5000\n")
}

func TestForgetEndsWhileMarksComeOfAge(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("insert into fencedstore.fence select n, n, sha256(''), now() - interval '1 day' from generate_series(1, 1000) n")
	// During each of the first 30 batches, another batch comes of age.
	s.sql(`create sequence batches;
		create function refill() returns trigger language plpgsql as $$ begin
			if nextval('public.batches') <= 30 then
				perform pg_sleep(0.05);
				insert into fencedstore.fence
					select gen_random_uuid(), n, sha256(''), clock_timestamp() - interval '1 hour' from generate_series(1, 1000) n;
			end if;
			return null;
		end $$;
		create trigger refill after insert on fencedstore.forget_cursor execute function refill()`)
	s.want("fenced forget -y --one-counter --older-than 1h", 0, "deleted")
	s.want(psql+`-Atc "select last_value < 30 from batches"`, 0, "^t\n$")
}

func TestForgetEchoesItsAgeAsTyped(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.want("fenced forget --older-than 30d", 1, "more than 30d ago")
	s.want("fenced forget --older-than 36h", 1, "more than 36h0m0s ago")
}
