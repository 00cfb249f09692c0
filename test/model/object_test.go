package model_test

import (
	"testing"

	"github.com/fenced-go/fenced/test/model"
)

func TestRecordedUploadsKeepEveryRule(t *testing.T) {
	t.Parallel()
	for _, conditions := range []bool{false, true} {
		for _, byStart := range []bool{false, true} {
			keeps(t, model.Object{Tenures: 4, Loses: true, Conditions: conditions, ByStart: byStart}.Model())
		}
	}
}

func TestRejectedWaysToFenceAnObject(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		object model.Object
		rule   model.Rule
	}{
		"If-Match alone lets a stale write in": {model.Object{IfMatchAlone: true}, model.NoStaleWrite},
		"a claim ignores the record":           {model.Object{SkipsRecords: true}, model.NoLostUpdate},
		"and a condition does not make up":     {model.Object{SkipsRecords: true, Conditions: true}, model.NoStaleWrite},
		"a claim aborts":                       {model.Object{Aborts: true}, model.NoLostUpdate},
		"a claim aborts after its retries":     {model.Object{AbortsLate: true}, model.NoLostUpdate},
		"a writer aborts a committed upload":   {model.Object{AbortsFirst: true}, model.NoLostUpdate},
		"a claim trusts the answer":            {model.Object{TrustsAnswer: true}, model.NoLostUpdate},
		"a claim never gives up":               {model.Object{NeverGivesUp: true, Loses: true}, model.Served},
		"the store completes twice":            {model.Object{Replays: true}, model.NoLostUpdate},
		"even with conditions":                 {model.Object{Replays: true, Conditions: true}, model.NoStaleWrite},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c.object.Tenures = 2
			breaks(t, c.object.Model(), c.rule)
		})
	}
}

// A slow upload changes the object after the next holder has stopped waiting for it. That can lose
// an update, unless S3 honours If-Match (stalls.Conditions).
func TestCompletionThatOutlastsTheWait(t *testing.T) {
	t.Parallel()
	stalls := model.Object{Tenures: 3, Loses: true, Stalls: true}
	breaks(t, stalls.Model(), model.NoLostUpdate)
	stalls.Conditions = true
	broken := explore(t, stalls.Model(), 0).Broken
	if len(broken) != 1 || broken[model.NoStaleWrite] == nil {
		t.Errorf("got %v, want only NoStaleWrite broken", broken)
	}
	// If-Match is not enough if a writer reports success while its upload is still listed as
	// pending.
	stalls.KeepsRecord = true
	breaks(t, stalls.Model(), model.NoLostUpdate)
}
