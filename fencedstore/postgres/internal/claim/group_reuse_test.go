package claim

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/testenv"
)

func TestGroupKeepsTheFenceOfACallerThatHasLeft(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	sealed := make(chan []fencedstore.Fence, 1)
	c := newClaimer(&pgxDB{}, Config{})
	c.groups.Send = func(groupCtx context.Context, seal func() []fencedstore.Fence) groupResult {
		sealed <- seal()
		cancel()
		<-groupCtx.Done()
		return groupResult{}
	}
	var buf testenv.Buffer
	_, err := c.claimInGroup(ctx, fencedstore.Fence{Resource: buf.Lend("r"), ID: 1, Holder: buf.Lend("h")})
	if !errors.Is(err, fencedstore.ErrUnknownOutcome) {
		t.Errorf("got %v, want ErrUnknownOutcome", err)
	}
	buf.Overwrite()
	got := <-sealed
	want := []fencedstore.Fence{{Resource: "r", ID: 1, Holder: "h"}}
	if !slices.Equal(got, want) {
		t.Errorf("the group has %v, want %v", got, want)
	}
}
