package remote_test

import (
	"errors"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/fencedstore/remote"
	"github.com/fenced-go/fenced/internal/testenv"
	"github.com/fenced-go/fenced/internal/testenv/reusetest"
)

func TestCallerMayReuseTheFenceOfNewClaim(t *testing.T) {
	t.Parallel()
	f := fencedstore.Fence{Resource: "r", ID: 1, Holder: "h"}
	var buf testenv.Buffer
	call, err := remote.NewClaim(t.Context(), reusetest.LendFence(&buf, f), nil)
	if err != nil {
		t.Fatal(err)
	}
	buf.Overwrite()
	_, header := remote.EncodeError(&fencedstore.StaleError{Fence: f, Newest: 2})
	if err := call.DecodeError(header); !errors.Is(err, fencedstore.ErrStale) {
		t.Errorf("got %v, want ErrStale", err)
	}
}
