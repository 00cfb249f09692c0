package fencedlock

import (
	"context"
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

func TestDoTxWordsNoOtherOutcomeAsUnknown(t *testing.T) {
	t.Parallel()
	claim := fencedstore.UnknownOutcomeError{Op: "claim", Fence: fencedstore.Fence{Resource: "r", ID: 1}}
	late := claim
	late.Err = context.DeadlineExceeded
	for want, cause := range map[string]error{
		"no answer to the claim":                            &claim,
		"no answer to the claim: context deadline exceeded": &late,
		"it may be locked: no answer":                       fmt.Errorf("it may be locked: %w", fencedstore.ErrUnknownOutcome),
	} {
		got := notRun(t.Context(), joinErrors("acquire", "r", cause)).Error()
		want = `fencedlock: the function was not called, so nothing was committed: acquire "r": ` + want
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
