package fencedlock

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fenced-go/fenced/fencedlock/internal/backend"
	"github.com/fenced-go/fenced/fencedlock/internal/backendtest"
	"github.com/fenced-go/fenced/fencedlock/internal/cleanup"
	"github.com/fenced-go/fenced/fencedlock/internal/clock"
	"github.com/fenced-go/fenced/fencedlock/internal/quorum"
	"github.com/fenced-go/fenced/fencedlock/internal/retry"
)

// skewed is a clock whose wall part a test can move.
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

// testLocker returns a Locker on m whose clocks are s; it is closed with the
// test.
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

// pass lets time pass in a bubble of package synctest. It makes no timer for 0: in a bubble,
// expired timers that fire on two goroutines at once crash the race detector.
func pass(d time.Duration) { retry.Sleep(d, nil, nil) }

// closeTimeout is how long the releases of Close may take.
const closeTimeout = cleanup.ReleaseAttempts * DefaultCommandTimeout

func fakeQuorum(n int) []*backendtest.Memory {
	nodes := make([]*backendtest.Memory, n)
	for i := range nodes {
		nodes[i] = backendtest.NewMemory()
	}
	return nodes
}

// quorumLocker is testLocker on a quorum of nodes.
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
