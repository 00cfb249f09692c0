package model_test

import (
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

func TestFlushedClaimsKeepEveryRuleWhenTheStoreCrashes(t *testing.T) {
	t.Parallel()
	keeps(t, model.Store{
		Tenures: 3, Arbitrary: true, Highest: 3, Claims: true, Holders: true,
		Crashes: 2, AsyncWrites: true, Repeats: true, Outer: true,
	}.Model())
}

// If claims are not flushed, a single crash of the store breaks a rule, even with a perfect lock.
func TestAsyncClaimsLoseUpdates(t *testing.T) {
	t.Parallel()
	async := model.Store{Tenures: 2, Claims: true, Holders: true, Crashes: 1, AsyncClaims: true}
	repeated, outer, unflushed := async, async, async
	repeated.Repeats, outer.Outer, unflushed.AsyncWrites = true, true, true
	for name, c := range map[string]struct {
		store model.Store
		rule  model.Rule
	}{
		"the older holder writes after the newer one has read": {async, model.NoStaleWrite},
		"a claim is repeated":           {repeated, model.NoLostUpdate},
		"the fence is an outer one":     {outer, model.NoLostUpdate},
		"writes are not flushed either": {unflushed, model.NoLostUpdate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			breaks(t, c.store.Model(), c.rule)
		})
	}
}

// A crash can undo a claim that is not yet on disk. In one special case, that loses no update:
//   - Each fence is claimed only once.
//   - No write uses the fence of an enclosing lock.
//   - All writes are flushed.
//
// A real store cannot enforce all three conditions.
func TestAsyncClaimsLoseNoUpdateWithOneClaimInnerFencesAndDurableWrites(t *testing.T) {
	t.Parallel()
	m := model.Store{Tenures: 3, Arbitrary: true, Highest: 3, Claims: true, Holders: true, Crashes: 2, AsyncClaims: true}
	if trace := explore(t, m.Model(), 0).Broken[model.NoLostUpdate]; trace != nil {
		t.Errorf("an update is lost:\n%v", trace)
	}
}
