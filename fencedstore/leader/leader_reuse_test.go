package leader_test

import (
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/leader"
	"github.com/fenced-go/fenced/fencedstore/memstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestCallerMayReuseTheArgumentsOfNew(t *testing.T) {
	t.Parallel()
	var buf testenv.Buffer
	stores := []fencedstore.Claimer{memstore.New()}
	l, err := leader.New(buf.Lend("scheduler"), stores, nil)
	if err != nil {
		t.Fatal(err)
	}
	buf.Overwrite()
	clear(stores)
	if f, err := l.Claim(t.Context(), leading); err != nil || f.Resource != "scheduler" {
		t.Errorf("got %v, %v, want a fence on scheduler", f, err)
	}
}
