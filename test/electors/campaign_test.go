package electors_test

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func campaign(ctx context.Context, term func(context.Context) error) {
	for ctx.Err() == nil {
		err := term(ctx)
		slog.InfoContext(ctx, "the term is over", "err", err)
		select {
		case <-time.After(ttl/2 + rand.N(ttl)): // lets another candidate go first, and spreads the restarts after a stall
		case <-ctx.Done():
		}
	}
}

func TestCampaignSpreadsItsRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), 50*ttl)
		defer stop()
		var pauses []time.Duration
		last := time.Now()
		campaign(ctx, func(context.Context) error {
			pauses = append(pauses, time.Since(last))
			last = time.Now()
			return nil
		})
		shortest, longest := slices.Min(pauses[1:]), slices.Max(pauses[1:])
		if shortest < ttl/2 || longest-shortest < ttl/2 {
			t.Errorf("got pauses from %v to %v, want at least %v, and a spread of as much", shortest, longest, ttl/2)
		}
	})
}
