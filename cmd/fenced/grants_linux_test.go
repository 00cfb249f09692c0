package main

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

// newRole creates a login role, applies the output of "fenced grants", and returns the role's URL.
func (s *shell) newRole(role string, flags ...string) (address string) {
	s.t.Helper()
	quoted := pgx.Identifier{role}.Sanitize()
	s.sql("create role " + quoted + " login password 'sesame'")
	s.t.Cleanup(func() { s.sql("drop owned by " + quoted + "; drop role " + quoted) })
	s.env = append(s.env, "ROLE="+role)
	s.want(`fenced grants "$ROLE" `+strings.Join(flags, " ")+" | "+psql+"-q -v ON_ERROR_STOP=1", 0, "^$")
	u, err := url.Parse(testenv.SharedPostgres(s.t).DirectURL(s.db))
	must(s.t, err)
	u.User = url.UserPassword(role, "sesame")
	return u.String()
}

func TestGrantsLetAServiceWorkButNotOperate(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("grant insert on t to " + s.asService())
	s.want("fenced check | grep Postgres | grep -v -e idle -e fsync", 0, "^notice +tables [^\n]*t is protected\n$")
	s.want("for i in 1 2; do fenced run job -q --once day -- "+psql+`-c "insert into t values ('a')"; done`, 0, "^INSERT 0 1\n$")
	s.want("fenced status job", 0, "free.*mark")

	holder := s.start("fenced run job -- "+psql+`-c begin -c "insert into t values ('b')" -c '\! echo ready; sleep 600'`, "ready")
	s.want("fenced evict job --yes", 1, "`fenced grants app_\\w+ --for operator`")
	s.want("fenced raise --yes", 1, "`fenced grants app_\\w+ --for operator`")
	s.want("fenced forget --older-than 30d --yes", 1, "`fenced grants app_\\w+ --for operator`")
	s.want(psql+`-c "select fencedstore.forget_once(now(), 1)"`, 1, "permission denied for function forget_once")
	s.want(psql+`-c "select fencedstore.unprotect('t')"`, 1, "permission denied for function unprotect")

	s.redis.Do(t, "DEL", "fenced:{job}:lock")
	s.want("fenced run job -- "+psql+`-c "insert into t values ('c')"`, 0, "evict.*INSERT 0 1")
	s.wantExit(holder, 76, "")
	if got := s.sql("select v from t order by v"); got != "[[a] [c]]" {
		t.Errorf("got the rows %s, want a and c", got)
	}
}

func TestGrantsLetAnOperatorRecover(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.env = append(s.env, "FENCED_POSTGRES="+s.newRole(s.db+"_operator", "--for operator"))
	s.write("job.sh", psql+`-c begin -c "select fencedstore.enter('$FENCED_FENCE')" -c '\! echo ready; sleep 600'`)
	s.start("fenced run job -- sh job.sh", "ready")
	s.want("fenced evict job --yes", 0, "Sessions ended: 1 ")
	s.want(releaseJob+" --yes --now", 0, "Released")
	s.want("fenced raise --yes && fenced forget --older-than 30d --yes", 0, "")
	s.want(psql+`-Atc "select fencedstore.forget_once(now(), 1)"`, 0, "^0\n$")
}

func TestGrantsLetAnOwnerProtectButNotClaim(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	role := s.db + "_owner"
	address := s.newRole(role, "--for owner")
	s.sql("grant create on schema public to " + role)
	s.env = append(s.env, "FENCED_POSTGRES="+address)
	s.write("protect.sql", `create table a (id int);
		select from fencedstore.protect('a', 'job', p_warn => true);
		insert into a values (1);
		select code from fencedstore.warnings;
		delete from fencedstore.warned;
		select from fencedstore.protect_by('a', 'id', 'a/');
		select from fencedstore.protect_by_except_inserts('a', 'id', 'a/');
		select from fencedstore.unprotect('a');
		select from fencedstore.fence_rows('a');`)
	s.want(psql+"-qAt -v ON_ERROR_STOP=1 -f protect.sql", 0, `^\s*ZF004\s*$`)
	s.want("fenced check", 1, "remedy: [^\n]*`fenced grants "+role+"`")
}

func TestGrantsDecideAboutEveryFunction(t *testing.T) {
	t.Parallel()
	// These functions need no grant: PUBLIC may call forget_scratch, and the others are internal.
	decided := []string{"admits", "enforce_values", "forget_scratch", "is_scratch", "refuse", "reject", "seal", "shown", "transactions", "warn"}
	for _, set := range grantSets {
		decided = append(decided, set.functions...)
	}
	server := testenv.SharedPostgres(t)
	var functions []string
	for _, row := range server.Do(t, testdb.New(t, server), "select proname from pg_proc where pronamespace = 'fencedstore'::regnamespace") {
		functions = append(functions, row[0])
	}
	// A duplicate in functions is an overload, so keep it and fail. Our GRANTs omit argument types,
	// which makes them ambiguous for an overloaded function.
	slices.Sort(functions)
	slices.Sort(decided)
	if decided = slices.Compact(decided); !slices.Equal(functions, decided) {
		t.Errorf("add each new function to a grant set, or to this test:\nschema  %v\ndecided %v", functions, decided)
	}
}

func TestGrantsQuoteTheRole(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	role := `Ü "x"; \q :a 'b ` + s.db
	s.newRole(role)
	if got := s.sql("select has_function_privilege($$" + role + "$$, 'fencedstore.claim'::regproc, 'execute')"); got != "[[t]]" {
		t.Errorf("the role may claim: %s, want t", got)
	}
}

func TestGrantsNeedNoServerAndRefuseBadInput(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want("fenced grants app --redis 127.0.0.1:1 --postgres 127.0.0.1:1", 0, `^GRANT USAGE ON SCHEMA fencedstore TO "app";\n`)
	for args, want := range map[string]string{
		"": "one role", "''": "one role", "a b": "one role", "public": "every role",
		`$'a\nb'`: "unprintable", `$'\xff'`: "unprintable", "postgres://u:sesame@127.0.0.1:1": "password",
		"app --for admin": "--for must be", "app --mysql mysql://127.0.0.1:1/db": "for Postgres",
	} {
		s.want("fenced grants "+args, 1, "^fenced: [^\n]*"+want+"[^\n]*\n$")
	}
}

// "pg_restore --no-acl" resets functions to the default privileges, which let PUBLIC execute them.
func TestCheckFindsOperatorsFunctionsThatEveryRoleMayCall(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	s.sql("grant execute on all functions in schema fencedstore to public")
	s.want("fenced check", 0, "warning +rights [^\n]*every role")
	s.want("fenced check | grep -o 'REVOKE.*' | "+psql+"-q -v ON_ERROR_STOP=1; fenced check | grep 'every role'", 1, "^$")
}

func TestMigrateNamesTheRoleThatItNeeds(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.asService()
	s.want("fenced migrate status", 1, "as the role that owns")
}

func TestRemedyOfAMissingRightWorksAsPrinted(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	s := newShell(t).withPostgres()
	role := `Ü "x" $a 'b ` + s.db
	s.env = append(s.env, "AS=--postgres="+s.newRole(role))
	for _, command := range []string{"check", "status job", "raise --yes", "forget --yes", "evict job --yes", "run job --once day -- true", "run job -- true"} {
		s.sql("drop owned by " + pgx.Identifier{role}.Sanitize())
		s.want(`fenced run job --once day "$AS" -- true`, 125, "`fenced grants 'Ü ")
		s.want(`fenced "$AS" `+command+` >out 2>&1; eval "$(grep -m1 -o 'fenced grants [^`+"`"+`]*' out)" | `+psql+"-q -v ON_ERROR_STOP=1", 0, "^$")
		s.want(`fenced "$AS" `+command, 0, "")
	}
}
