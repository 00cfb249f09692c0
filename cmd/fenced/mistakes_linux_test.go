package main

import (
	"encoding/json"
	"fmt"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
)

func TestUnexpandedKeyIsRecognised(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]bool{
		"$(date +%F)": true, "night-$(date -u +%F)": true, "$(TODAY)": true, "`date +%F`": true, "${DAY}": true,
		"$DAY": true, "night-$day": true, "$FENCED_ONCE_KEY": true, `"$DAY"`: true,
		"{{ ds }}": true, "{{.Date}}": true, "${{ github.run_id }}": true, "<%= day %>": true, "%Y-%m-%d": true, "%F": true,

		"2026-12-30": false, "price-$5": false, "$5": false, "US$": false, "Job$Inner": false, "$AAPL-2026-12-30": false,
		"50%": false, "{north}": false, `{"a":{"b":1}}`: false, "o`clock": false, "run/orders%2Fship/once/%FC": false,
	} {
		if got := unexpanded.MatchString(key); got != want {
			t.Errorf("%s: got %v, want %v", key, got, want)
		}
	}
}

// Kubernetes passes args to the command as they are.
func TestCronJobWithoutAShellIsRefused(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want(`fenced run billing -q --once '$(date +%F)' -- echo ran`, 125, `^fenced: --once [^\n]*sh -c[^\n]*\n$`)
	s.want(`fenced runs`, 0, `^[^$]*$`)
	s.want(`fenced run billing -q --once 'price-$5' -- echo ran`, 0, "^ran\n$")

	var words []string
	for _, field := range regexp.MustCompile(`(?m)^(?:command|args): (.*)`).FindAllStringSubmatch(manualBlock(t, "args:"), -1) {
		var list []string
		must(t, json.Unmarshal([]byte(field[1]), &list))
		words = append(words, list...)
	}
	job := "'" + strings.Join(words, "' '") + "'"
	s.write("bill", `#!/bin/sh`+"\n"+`echo "$FENCED_ONCE_KEY"`)
	s.want(job, 0, `^run/billing/once/\d{4}-\d\d-\d\d\n$`)
}

// Docker keeps the quotes of an env file.
func TestQuotesInAPrefixOrANameGetAWarningAndStay(t *testing.T) {
	t.Parallel()
	s := newShell(t)
	s.want(`FENCED_PREFIX='"shop:"' fenced run job -q -- redis-cli -u "redis://$FENCED_REDIS" exists '"shop:"{job}:lock'`, 0,
		`^fenced: --prefix or FENCED_PREFIX is "shop:" with its quotes[^\n]*\n1\n$`)
	s.want(`fenced list --prefix "'shop:'"`, 0, `'shop:' with its quotes`)
	s.want(`fenced run '"job"' -q -- true`, 0, `^fenced: NAME is "job" with its quotes[^\n]*\n$`)
	s.want(`FENCED_PREFIX="o'brien:" fenced run job -q -- true`, 0, "^$")
}

func TestSettingOfAnotherClientHasARemedy(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	for settings, remedy := range map[string]string{
		"currentSchema=billing": "write search_path in place of currentSchema",
		"schema=billing":        "write search_path in place of schema",
		"ApplicationName=cron&targetServerType=primary": "write application_name in place of ApplicationName; " +
			"write target_session_attrs in place of targetServerType",
		"prepareThreshold=0": "prepareThreshold.*remove",
	} {
		address := ` --postgres "jdbc:$FENCED_POSTGRES&` + settings + `"`
		s.want("fenced status job"+address, 1, remedy)
		s.want("fenced check"+address, 1, remedy)
	}
	const corrected = `"jdbc:$FENCED_POSTGRES&search_path=billing&application_name=cron&target_session_attrs=primary&connect_timeout=5"`
	s.want("fenced run job --pg-env --postgres "+corrected+` -- psql -XAtc 'show search_path'`, 0, "^billing\n$")
}

func TestCheckProposesATrialForTablesThatOnlyHoldersWrite(t *testing.T) {
	t.Parallel()
	s := newShell(t).withPostgres()
	s.sql("select fencedstore.unprotect('t')")
	const remedy = `fenced check --json | jq -r '.findings[] | select(.name == "tables") | .remedy'`
	s.want(remedy, 0, "only lock holders write")
	s.want(remedy+` | grep -o 'SELECT .*)' | sed 's/TABLE/t/; s/NAME/job/' | `+psql+"-v ON_ERROR_STOP=1", 0, "1 row")
	s.want(psql+`-c "insert into t values ('without a lock')"`, 0, "INSERT 0 1")
}

func TestFirstMigrationSaysHowToKeepBackupsWorking(t *testing.T) {
	t.Parallel()
	testenv.SkipIfShort(t)
	server := testenv.NewPostgres(t)
	server.Do(t, "postgres", `CREATE ROLE backup LOGIN PASSWORD 'sesame';
		ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO backup;
		ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO backup;
		ALTER DEFAULT PRIVILEGES GRANT SELECT ON SEQUENCES TO backup;
		CREATE TABLE account (id serial)`)
	address, err := url.Parse(server.DirectURL("postgres"))
	must(t, err)
	s := newShell(t)
	s.env = append(s.env, "FENCED_POSTGRES="+address.String())
	address.User = url.UserPassword("backup", "sesame")
	dump := fmt.Sprintf("pg_dump '%s'", address)
	s.want(dump, 0, "COPY public.account")

	s.want("fenced migrate status 2>&1 >/dev/null", 0, "^$")
	s.want("fenced migrate up --json 2>notice | jq -s length", 0, `^\d+\n$`)
	s.want(dump, 1, "permission denied")
	s.want(`grep -o 'GRANT .*;' notice | sed s/ROLE/backup/ | `+psql+"-v ON_ERROR_STOP=1", 0, "GRANT ROLE")
	s.want(dump, 0, "COPY fencedstore.fence")
	s.want("fenced migrate up 2>&1 >/dev/null", 0, "^$")
}
