package model_test

import (
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

func TestOneTransactionNeedsNoFlushOfItsClaim(t *testing.T) {
	t.Parallel()
	keeps(t, model.OneTx{Holders: 3, Crashes: 2}.Model())
}

func TestRejectedFormsOfOneTransaction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		form model.OneTx
		rule model.Rule
	}{
		"the claim is inside the transaction":    {model.OneTx{Holders: 2, ClaimInside: true}, model.NoLostUpdate},
		"the claim travels with the first write": {model.OneTx{Holders: 2, ClaimWithWrite: true}, model.NoLostUpdate},
		"the fence is claimed again":             {model.OneTx{Holders: 2, Crashes: 1, Reclaims: true}, model.NoLostUpdate},
		"the fence becomes an outer one":         {model.OneTx{Holders: 2, Crashes: 1, Outer: true}, model.NoLostUpdate},
		"the commit is not flushed either":       {model.OneTx{Holders: 2, Crashes: 1, AsyncWrites: true}, model.NoLostUpdate},
		"the lock has another store":             {model.OneTx{Holders: 2, Crashes: 1, OtherStore: true}, model.NoStaleWrite},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			breaks(t, c.form.Model(), c.rule)
		})
	}
}
