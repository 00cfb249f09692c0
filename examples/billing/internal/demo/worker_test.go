package demo

import (
	"fmt"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
)

func TestWorkerReportsEachRefusalAsRefused(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]kind{
		fencedstore.ErrStale:          refused,
		fencedstore.ErrFenceReused:    refused,
		fencedstore.ErrNotClaimed:     refused,
		fencedstore.ErrUnknownOutcome: failed,
	} {
		var got kind
		w := &worker{emit: func(s step) { got = s.Kind }}
		w.reportEnd(fmt.Errorf("billing account 5: %w", cause))
		if got != want {
			t.Errorf("%v: got %q, want %q", cause, got, want)
		}
	}
}
