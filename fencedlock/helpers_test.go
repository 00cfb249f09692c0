package fencedlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedstore"
	"github.com/fenced-go/fenced/internal/retry"
)

// skewed is a clock whose wall time a test can shift.
type skewed struct {
	clock clock.Clock
	wall  atomic.Int64
}

func newSkewed() *skewed { return &skewed{clock: clock.New()} }

func (s *skewed) now() clock.Instant {
	i := s.clock()
	i.Wall += time.Duration(s.wall.Load())
	return i
}

func (s *skewed) step(d time.Duration) { s.wall.Add(int64(d)) }

func testLocker(t *testing.T, m backend.Backend, s *skewed, opts *Options) *Locker {
	t.Helper()
	o, err := opts.complete()
	if err != nil {
		t.Fatal(err)
	}
	l := newLocker(m, nil, o, s.now)
	t.Cleanup(func() {
		if err := l.Close(); err != nil && !errors.Is(err, ErrUnavailable) {
			t.Errorf("Close: %v", err)
		}
	})
	return l
}

// pass sleeps for d of synctest's fake time. It starts no timer if d is 0, because expired timers
// that fire on two goroutines at once crash the race detector.
func pass(d time.Duration) { retry.Sleep(d, nil, nil) }

// closeTimeout is how long Close may take to release its locks.
const closeTimeout = cleanup.ReleaseAttempts * DefaultCommandTimeout

func fakeQuorum(n int) []*backendtest.Memory {
	nodes := make([]*backendtest.Memory, n)
	for i := range nodes {
		nodes[i] = backendtest.NewMemory()
	}
	return nodes
}

func quorumLocker[V backend.Voter](t *testing.T, nodes []V, s *skewed, opts *Options) *Locker {
	t.Helper()
	o, err := opts.complete()
	if err = cmp.Or(err, o.validateQuorum(len(nodes))); err != nil {
		t.Fatal(err)
	}
	var members []quorum.Member
	for i, n := range nodes {
		members = append(members, quorum.Member{Addr: fmt.Sprint("node ", i), Voter: n})
	}
	return testLocker(t, quorum.New(members, o.quorumConfig(s.now)), s, opts)
}

// crash stops the renewals of k and tells nobody, as if its process was killed.
func crash(k *Lock) { _ = k.lease.Release(ErrReleased) }

// deployment is one Redis or a quorum, in memory.
type deployment []*backendtest.Memory

// onEachBackend runs test in a bubble of package synctest, on one Redis and on a quorum.
func onEachBackend(t *testing.T, test func(t *testing.T, d deployment)) {
	t.Helper()
	for name, n := range map[string]int{"one Redis": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, fakeQuorum(n)) })
		})
	}
}

// locker returns a new Locker, which stands for a process. Restarted nodes vote at once.
func (d deployment) locker(t *testing.T, opts Options) *Locker {
	t.Helper()
	if len(d) == 1 {
		return testLocker(t, d[0], newSkewed(), &opts)
	}
	opts.NodesPersist = true
	return quorumLocker(t, d, newSkewed(), &opts)
}

func (d deployment) each(f func(*backendtest.Memory)) {
	for _, m := range d {
		f(m)
	}
}

func (d deployment) fault(h backendtest.Hook) { d.each(func(m *backendtest.Memory) { m.Fault(h) }) }

// live returns the highest number of locks on any one server.
func (d deployment) live() (n int) {
	d.each(func(m *backendtest.Memory) { n = max(n, m.Live()) })
	return n
}

// loopJobs runs jobs on resource with l until stop is called, and counts them.
func loopJobs(t *testing.T, l *Locker, resource string, length time.Duration) (jobs *atomic.Int64, stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	jobs = new(atomic.Int64)
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			err := l.Do(ctx, resource, nil, func(context.Context, fencedstore.Fence) error {
				jobs.Add(1)
				pass(length)
				return nil
			})
			if err != nil && ctx.Err() == nil {
				t.Errorf("a job on %s: %v", resource, err)
			}
		}
	})
	return jobs, func() {
		cancel()
		wg.Wait()
	}
}

func numbered(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%05d", i)
	}
	return names
}

func noWork(context.Context, fencedstore.Fence) error { return nil }

func hang(ctx context.Context, _ *backendtest.Call) error { return backendtest.Hang(ctx) }
