package cleanup

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/task"
)

func newTestReleaser(m *backendtest.Memory) *Releaser {
	return NewReleaser(m, clock.New(), task.NewGroup(), slog.New(slog.DiscardHandler))
}

func releaseAndWait(r *Releaser, o Orphan) bool {
	var receipt Receipt
	r.Submit(&receipt, o)
	return receipt.Wait(Grace, nil) == nil
}

// orphanOn locks resource in m.
func orphanOn(t *testing.T, m *backendtest.Memory, resource string) Orphan {
	t.Helper()
	c := &backendtest.Call{Op: backendtest.Acquire, Keys: backendtest.Keys(resource), Holder: "h", TTL: time.Minute, Proposal: 1}
	m.Do(t.Context(), c)
	return Orphan{Resource: resource, Request: backend.ReleaseRequest{LockRef: c.Ref(), TTL: c.TTL}}
}

// The frozen node has more orphans than fit into one batch.
func TestOrphansAtOtherNodesAreGivenBackBesideAFrozenOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, frozen := backendtest.NewHalfFrozen()
		r := newTestReleaser(m)
		frozen.Store(true)
		for i := range 2 * backend.MaxBatch {
			r.Release(orphanOn(t, m, fmt.Sprint("ice", i)))
		}
		<-time.After(10 * time.Second)
		start := time.Now()
		if ok := releaseAndWait(r, orphanOn(t, m, "r")); !ok || time.Since(start) > 0 {
			t.Errorf("at the node that answers: %v after %v", ok, time.Since(start))
		}
		frozen.Store(false)
		<-time.After(10 * time.Second)
		if n := m.Count(backendtest.Release); n < 2*backend.MaxBatch+1 {
			t.Errorf("%d were given back", n)
		}
		r.tasks.Stop()
		r.tasks.Wait()
		if n := len(r.workers) + r.jobs; n > 0 {
			t.Errorf("%d are left", n)
		}
	})
}

func TestNewOrphanDoesNotWaitForTheSecondLookAtAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		r := newTestReleaser(m)
		o := orphanOn(t, m, "r")
		rechecked := o
		rechecked.Request.Holder = "nobody"
		start := time.Now()
		if !releaseAndWait(r, rechecked) || !releaseAndWait(r, o) || time.Since(start) > 0 {
			t.Errorf("it took %v", time.Since(start))
		}
		r.tasks.Wait()
		if n := m.Count(backendtest.Release); n < 3 {
			t.Errorf("%d releases", n)
		}
	})
}

func TestShutdownWarnsOnlyOfLocksThatWereNotReleased(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := backendtest.NewMemory()
		var log strings.Builder
		r := NewReleaser(m, clock.New(), task.NewGroup(), slog.New(slog.NewTextHandler(&log, nil)))
		orphans := []Orphan{orphanOn(t, m, "released"), orphanOn(t, m, "stuck")}
		m.Fault(func(ctx context.Context, c *backendtest.Call) error {
			if c.Keys == backendtest.Keys("stuck") {
				return backendtest.Hang(ctx)
			}
			return nil
		})

		r.Submit(new(Receipt), orphans...)
		r.tasks.Stop()
		r.tasks.Wait()

		if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "resource=stuck") {
			t.Errorf("got %q, want one warning, of the stuck lock", got)
		}
	})
}
