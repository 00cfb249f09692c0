package dotx_test

import (
	"context"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock"
	"github.com/fenced-go/fenced/fencedstore"
)

// The Acquired hook needs the pool's only connection, so DoTx on lib/pq must not take that
// connection before the hook has run.
func TestHookOnLibpqCanUseTheLastConnection(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var c *client
	hooks := &fencedlock.Hooks{Acquired: func(_ context.Context, f fencedstore.Fence, _ fencedlock.Acquisition) {
		if f.Resource != one[0] {
			return
		}
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		if err := c.db.exec(ctx, deposit); err != nil {
			t.Errorf("the hook's statement: %v", err)
		}
	}}
	c = s.open(t, sqlOrdinary, config{poolSize: 1, lock: fencedlock.Options{Hooks: hooks}})
	must(t, c.doTx(t.Context(), one, statements(deposit)))
	s.wantBalance(t, "102")
}
