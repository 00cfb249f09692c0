package fencedlock

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
)

const silentNodeWarning = "a node of the quorum does not answer"

var quorumCalls = map[string]func(context.Context, *Locker){
	"Do":      func(ctx context.Context, l *Locker) { _ = l.Do(ctx, "r", nil, noWork) },
	"Inspect": func(ctx context.Context, l *Locker) { _, _ = l.Inspect(ctx, "r") },
	"the probe of Check": func(ctx context.Context, l *Locker) {
		q, _ := l.backend.(*quorum.Quorum)
		_ = q.TryNode(ctx, 0, backend.NewOwner(l.opts.Prefix, "probe"))
	},
}

func TestCallersDeadlineBlamesNoHealthyNode(t *testing.T) {
	t.Parallel()
	const roundTrip = 80 * time.Millisecond
	for name, call := range quorumCalls {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var log warningLog
				d := deployment(fakeQuorum(3))
				l := d.locker(t, Options{Logger: log.logger()})
				d.fault(func(ctx context.Context, _ *backendtest.Call) error {
					if end, _ := ctx.Deadline(); time.Until(end) < roundTrip {
						return backendtest.Hang(ctx)
					}
					pass(roundTrip)
					return nil
				})
				for range 20 {
					// These calls time out because their deadline is shorter than a round trip. The
					// nodes are healthy, so the Locker must not warn about them. The idle minutes
					// between the calls must not count as an outage.
					for range 3 {
						call(expiringIn(t, 60*time.Millisecond), l)
						pass(time.Minute)
					}
					call(t.Context(), l)
				}
				if got := log.count(silentNodeWarning); got != 0 {
					t.Errorf("got %d warnings, want none", got)
				}
			})
		})
	}
}

func TestShortDeadlinesDoNotHideAFrozenNode(t *testing.T) {
	t.Parallel()
	for name, call := range quorumCalls {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var log warningLog
				d := deployment(fakeQuorum(3))
				l := d.locker(t, Options{Logger: log.logger()})
				d[0].Fault(hang)
				for range 20 {
					call(expiringIn(t, 60*time.Millisecond), l)
					pass(time.Second)
				}
				if got := log.count(silentNodeWarning); got != 1 || log.count(`node="node 0"`) != 1 {
					t.Errorf("got %d warnings, want one of node 0", got)
				}
			})
		})
	}
}
