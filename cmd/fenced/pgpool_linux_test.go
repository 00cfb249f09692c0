package main

import (
	"os"
	"testing"

	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/testdb"
)

const balancingFindings = `fenced check --json | jq -j '.findings[] | select(.name == "balancing") | .severity, " ", .remedy'`

func TestCheckWarnsOfReadsThatPgpoolSendsToAStandby(t *testing.T) {
	if os.Getenv("FENCED_TEST_PGPOOL") == "" {
		t.Skip("needs pgpool: set FENCED_TEST_PGPOOL, or run make test-full")
	}
	t.Parallel()
	primary := testenv.NewPrimary(t)
	db := testdb.New(t, primary)
	standby := testenv.NewStandby(t, primary)
	const warning = "^warning .*app_name_redirect_preference_list"
	const redirect = "app_name_redirect_preference_list = 'billing:primary'"
	for name, c := range map[string]struct{ setting, params, want string }{
		"default":             {"", "", warning},
		"a stricter setting":  {"disable_load_balance_on_write = always", "", warning},
		"another application": {redirect, "&application_name=reports", warning},
		"the remedy":          {redirect, "&application_name=billing", "^notice "},
		"no balancing":        {"load_balance_mode = off", "", "^$"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newShell(t)
			s.env = append(s.env, "FENCED_POSTGRES="+testenv.NewPgpool(t, standby, c.setting).URL(db)+c.params)
			s.want(balancingFindings, 0, c.want)
		})
	}
}

func TestCheckSaysNothingOfBalancingWithoutPgpool(t *testing.T) {
	t.Parallel()
	newShell(t).withPostgres().want(balancingFindings, 0, "^$")
}
